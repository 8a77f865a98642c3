-- Grants the lock to the first waiters, as long as they fit. Needs: terms, clock, token, queue and a kind.
-- I21: afterwards the queue is empty, or its head is alive and does not fit. Otherwise `settle` has reached a limit and
-- returns 1: the client repeats the call at once (I18).
-- `callers` maps the ids of the present call to true. They learn of the grant from the reply, and get their full lease.
-- All others get one message, and the short grant lease.
-- Of the kind it uses `unswept`, `fits` (1, 0, or -1 for never), `token_for` and `take`.
local MOST_DEAD, MOST_GRANTS = 32, 128
local refused, listeners = {}, {}

-- Whether a message to this inbox may arrive. If the user may not ask, the answer is yes.
local function listening(inbox)
  if not inbox then return false end -- not an id of ours, so there is no client
  if listeners[inbox] == nil then
    local heard = redis.pcall('PUBSUB', 'NUMSUB', inbox)
    listeners[inbox] = heard[2] ~= 0
  end
  return listeners[inbox]
end

-- Returns false if the waiter is dead: its inbox has no subscriber, and its last check did not say that it looks for
-- its grant itself.
-- I1: this is decided first, and a grant is never taken back. The result of PUBLISH proves nothing, because the message
-- also reaches replicas and the other nodes of a cluster, whose subscribers it does not count.
local function grant(head, owner, note, callers, looks)
  local uuid, lease, _, inbox = split_id(head)
  local is_notified = not callers[head] and listening(inbox)
  if not (callers[head] or is_notified or looks) then
    leave(head)
    return false
  end
  local ms = callers[head] and lease or math.min(lease, grant_ms)
  local minted = token_for(head) -- fails if the key has a wrong type, so it comes before any change
  leave(head)
  take(head, owner, note, ms, minted)
  -- After an error, the waiter's next check finds the grant.
  if is_notified then redis.pcall('PUBLISH', inbox, uuid .. ' 1 ' .. minted .. ' ' .. text(ms) .. ' ' .. now_text) end
  return true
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
    local deadline, owner, note, looks = waiter(head)
    local room = fits(head, owner)
    if deadline <= now_ms then
      leave(head)
      dead = dead + 1
    elseif room == 0 then
      return 0
    elseif room < 0 then
      leave(head)
      refused[head], dead = true, dead + 1
      if not callers[head] then tell(head, '5') end
    elseif grant(head, owner, note, callers, looks) then
      granted = granted + 1
    else
      dead = dead + 1
    end
  end
  return 1
end
