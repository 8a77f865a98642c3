-- Checks the waiters of one session for one lock. Needs: terms, clock, token, queue, a kind, settle.
-- Most of them simply keep waiting, and a single command refreshes all of those. But each position takes a command of
-- its own to read, so a client sends at most 100 waiters in a call (I18).
local tickets = {} -- id -> ticket, for the waiters in the queue

-- Whether Redis has forgotten how long this waiter is expected, which means that it has lost part of the queue.
local function is_forgotten(id)
  if promised <= now_ms or holds_id(id) or is_gone(id) or cools(id) then return false end
  local _, _, _, expected_ms = waiter(id)
  return now_ms + expected_ms < promised
end

-- Earlier waiters may be about to return too. A stand-in for them goes to the head of the queue, for the rest of that
-- time. It comes after a refresh, which gives the keys their expiry (I17).
local STAND_IN = 'absent|86400000|w|'
local function add_stand_in()
  if holds_id(STAND_IN) or not next(tickets) then return end
  local ends = text(math.max(math.min(promised, now_ms + absent_ms), (waiter(STAND_IN))))
  redis.call('ZADD', queue, '1', STAND_IN)
  redis.call('HSET', timeouts, STAND_IN, ends .. '!' .. ends .. '|absent|0|0|0||kept for absent waiters')
end

-- Handles a waiter that may need more than a refresh: it may have been granted the lock, be able to join a hold of its
-- owner, or be missing from the queue. `known` is its ticket in the queue, or nil; `ticket` is the one its client sent.
-- Returns a reply only if the waiter is refused. The headers of the `check` scripts explain the codes.
local function attend(id, known, ticket, owner, note)
  if holds_id(id) then return nil end
  if is_gone(id) or cools(id) then return { 4 } end
  if may_reenter(id, owner) then
    local _, lease_ms = split_id(id)
    if not reenter(id, owner, note, lease_ms) then
      leave(id)
      return { 6 }
    end
    if known then leave(id) end
  elseif fits(id) < 0 then
    leave(id) -- now, without waiting for its turn
    return { 5 }
  elseif known and ticket ~= 0 then
    refresh(id, owner, note)
    tickets[id] = known
  else -- not in the queue, or it missed its turn and goes to the tail (ticket 0)
    tickets[id] = enter(id, owner, note, ticket)
  end
  return nil
end

-- From index `first` on, `waiting` has four values for each waiter: id, ticket, owner, note. Returns all ids, and the
-- replies to those that are refused.
local function attend_all(waiting, first)
  local all, owners, refusals = {}, {}, {}
  for i = first, #waiting, 4 do
    all[#all + 1], owners[#owners + 1] = waiting[i], waiting[i + 2]
  end
  local places, marks = redis.call('ZMSCORE', queue, unpack(all)), redis.call('ZMSCORE', gone, unpack(all))
  local others, usual = unusual(all, owners), {}
  for n, id in ipairs(all) do
    local i = first + (n - 1) * 4
    local known, ticket = tonumber(places[n] or nil), tonumber(waiting[i + 1])
    if known and ticket ~= 0 and not marks[n] and not others[id] then
      usual[#usual + 1], usual[#usual + 2], usual[#usual + 3] = id, owners[n], waiting[i + 3]
      tickets[id] = known
    else
      refusals[id] = attend(id, known, ticket, owners[n], waiting[i + 3])
    end
  end
  if #usual > 0 then refresh(unpack(usual)) end
  return all, refusals
end

local function answer(id)
  local position = tickets[id] and redis.call('ZRANK', queue, id)
  if position then return { 0, position, text(tickets[id]) } end
  if refused[id] then return { 5 } end
  return { 1, token_of(id), left_of(id) }
end

local function check(waiting, first)
  local heard = expect(waiting[first])
  read_hold()
  local has_lost = is_forgotten(waiting[first])
  local all, refusals = attend_all(waiting, first)
  if has_lost then add_stand_in() end
  local callers = {}
  for _, id in ipairs(all) do callers[id] = not refusals[id] end
  local again = settle(callers)
  local reply = { again, math.max(1, math.min(check_ms, hold_left())), now_text, heard and 1 or 0 }
  for _, id in ipairs(all) do reply[#reply + 1] = refusals[id] or answer(id) end
  return reply
end
