-- Checks the waiters of one session for one lock.
-- Most of them simply keep waiting, and a single command refreshes all of those. But each position takes a command of
-- its own to read, so a client sends at most 100 waiters in a call (I18).
--#include codes
--#include clock
--#include ids
--#include marks
--#include queue
--#include settle

-- Whether Redis has forgotten how long this waiter is expected, which means that it has lost part of the queue.
local function is_forgotten(lock, id)
  local promised = lock.terms.promised
  if promised <= now_ms or lock:holds_id(id) or is_gone(lock, id) or lock:cools(id) then return false end
  local _, expected_ms = waiter(lock, id)
  return now_ms + expected_ms < promised
end

-- Earlier waiters may be about to return too. A stand-in for them goes to the head of the queue, for the rest of that
-- time. It comes after a refresh, which gives the keys their expiry (I17).
local STAND_IN = 'absent|86400000|w|'
local function add_stand_in(lock)
  if lock:holds_id(STAND_IN) then return end
  local ends = text(math.max(math.min(lock.terms.promised, now_ms + lock.terms.absent_ms), (waiter(lock, STAND_IN))))
  redis.call('ZADD', lock.queue, '1', STAND_IN)
  redis.call('HSET', lock.timeouts, STAND_IN, ends .. '!' .. ends .. '|absent|0|0|0||kept for absent waiters')
end

-- Handles a waiter that may need more than a refresh: it may have been granted the lock, be able to join a hold of its
-- owner, or be missing from the queue. `known` is its ticket in the queue, or nil; `ticket` is the one its client sent.
-- Returns its ticket if it still waits, and then a reply if it is refused.
local function attend(lock, id, known, ticket, owner, note)
  if lock:holds_id(id) then return nil end
  if is_gone(lock, id) or lock:cools(id) then return nil, { CANCELLED } end
  if not is_in_grace and lock:may_reenter(id, owner) then
    local _, lease_ms = split_id(id)
    if not lock:reenter(id, owner, note, lease_ms) then
      leave(lock, id)
      return nil, { TOO_MANY_ENTRIES }
    end
    if known then leave(lock, id) end
    return nil
  elseif lock:fits(id) < 0 then
    leave(lock, id) -- now, not only at the head of the queue
    return nil, { NEVER_FITS }
  elseif known and ticket ~= 0 then
    refresh(lock, id, owner, note)
    return known
  end
  -- It is not in the queue, or it missed its grant and goes to the tail (ticket 0).
  return enter(lock, id, owner, note, ticket)
end

-- From index `first` on, `waiting` has four values for each waiter: id, ticket, owner, note. Returns all ids, the
-- tickets of those that still wait, and the replies to those that are refused.
local function attend_all(lock, waiting, first)
  local all, owners, tickets, refusals = {}, {}, {}, {}
  for i = first, #waiting, 4 do
    all[#all + 1], owners[#owners + 1] = waiting[i], waiting[i + 2]
  end
  local places, marks = redis.call('ZMSCORE', lock.queue, unpack(all)), redis.call('ZMSCORE', lock.gone, unpack(all))
  local others, usual = lock:unusual(all, owners), {}
  for n, id in ipairs(all) do
    local i = first + (n - 1) * 4
    local known, ticket = tonumber(places[n] or nil), tonumber(waiting[i + 1])
    if known and ticket ~= 0 and not marks[n] and not others[id] then
      usual[#usual + 1], usual[#usual + 2], usual[#usual + 3] = id, owners[n], waiting[i + 3]
      tickets[id] = known
    else
      tickets[id], refusals[id] = attend(lock, id, known, ticket, owners[n], waiting[i + 3])
    end
  end
  if #usual > 0 then refresh(lock, unpack(usual)) end
  return all, tickets, refusals
end

local function answer(lock, id, ticket, is_refused)
  local position = ticket and redis.call('ZRANK', lock.queue, id)
  if position then return { QUEUED, position, text(ticket) } end
  if is_refused then return { NEVER_FITS } end
  return { TAKEN, lock:token_of(id), lock:left_of(id) }
end

local function check(lock, waiting, first)
  local heard = expect(lock, waiting[first])
  lock:read_hold()
  local has_lost = is_forgotten(lock, waiting[first])
  local all, tickets, refusals = attend_all(lock, waiting, first)
  if has_lost and next(tickets) then add_stand_in(lock) end
  local callers = {}
  for _, id in ipairs(all) do callers[id] = not refusals[id] end
  local again = settle(lock, callers)
  local left_ms = is_in_grace and lock.terms.check_ms or lock:hold_left()
  local reply = { again, math.max(1, math.min(lock.terms.check_ms, left_ms)), now_text, heard and 1 or 0 }
  for _, id in ipairs(all) do reply[#reply + 1] = refusals[id] or answer(lock, id, tickets[id], not callers[id]) end
  return reply
end
