-- Grants the lock to the first waiters, as long as they fit. Needs: terms, clock, token, queue and a kind.
-- I21: afterwards the queue is empty, or its head is present and does not fit. Otherwise `settle` has reached a limit
-- and returns 1: the client repeats the call at once (I18).
-- `callers` maps the ids of the present call to true. They learn of the grant from the reply, and get their full lease.
-- All others get one message, and the short grant lease, or a lease for as long as they are expected.
-- Of the kind it uses `unswept`, `fits` (1, 0, or -1 for never), `token_for` and `take`.
local MOST_DEAD, MOST_GRANTS = 32, 128
local refused, listeners = {}, {}

-- Whether a message to this inbox may arrive. If the user may not ask, the answer is yes.
local function listening(inbox)
  if not inbox or inbox == '' then return false end -- there is no client
  if listeners[inbox] == nil then
    local heard = redis.pcall('PUBSUB', 'NUMSUB', inbox)
    listeners[inbox] = heard[2] ~= 0
  end
  return listeners[inbox]
end

-- Comes before the waiters of this id's session are refreshed, and returns whether messages reach them. If not, they
-- poll, and are expected for a grant lease. That is at least twice the time between two polls.
local function expect(id)
  local _, _, _, inbox = split_id(id)
  local heard = listening(inbox)
  local ms = math.max(absent_ms, heard and 0 or grant_ms)
  if ms > 0 then expecting = '!' .. text(now_ms + ms) end
  return heard
end

-- Whether a waiter is alive, and would learn of a grant. All others are passed, whether they fit or not. If one is
-- alive after all, its next check brings it back to its old place.
local function is_present(id, deadline, expected_ms)
  local _, _, _, inbox = split_id(id)
  return deadline > now_ms and (expected_ms > 0 or listening(inbox))
end

-- I1: a grant is never taken back. The result of PUBLISH proves nothing, because the message also reaches replicas and
-- the other nodes of a cluster, whose subscribers it does not count.
local function grant(head, owner, note, callers, expected_ms)
  local uuid, lease, _, inbox = split_id(head)
  local is_notified = not callers[head] and listening(inbox)
  local ms = callers[head] and lease or math.min(lease, math.max(grant_ms, expected_ms))
  local minted = token_for(head) -- fails if the key has a wrong type, so it comes before any change
  leave(head)
  take(head, owner, note, ms, minted)
  -- After an error, the waiter's next check finds the grant.
  if is_notified then redis.pcall('PUBLISH', inbox, uuid .. ' 1 ' .. minted .. ' ' .. text(ms) .. ' ' .. now_text) end
end

local function settle(callers)
  if unswept == 1 then return 1 end
  local dead, granted = 0, 0
  while dead < MOST_DEAD and granted < MOST_GRANTS do
    local head = redis.call('ZRANGE', queue, '0', '0')[1]
    if not head then
      -- Only a hash can be ours.
      if type(redis.pcall('HLEN', timeouts)) == 'number' then redis.call('DEL', timeouts) end
      return 0
    end
    local deadline, owner, note, expected_ms = waiter(head)
    local room = fits(head, owner)
    if not (callers[head] or is_present(head, deadline, expected_ms)) then
      leave(head)
      dead = dead + 1
    elseif room == 0 then
      return 0
    elseif room < 0 then
      leave(head)
      refused[head], dead = true, dead + 1
      if not callers[head] then tell(head, '5') end
    else
      grant(head, owner, note, callers, expected_ms)
      granted = granted + 1
    end
  end
  return 1
end
