-- Grants the lock to the first waiters, as long as they fit. Needs: terms, clock, token, queue and a kind.
-- I21: afterwards the queue is empty, or its head is alive and does not fit. Otherwise `settle` has reached a limit and
-- returns 1: the client repeats the call at once (I18).
-- `callers` maps the ids of the present call to true. They learn of the grant from the reply, and get their full lease.
-- All others get one message, and the short grant lease.
-- Of the kind it uses `unswept`, `fits` (1, 0, or -1 for never), `token_for`, `take` and `end_now`.
local MOST_DEAD, MOST_GRANTS = 32, 128
local refused, listeners = {}, {}

-- I1: ask for subscribers before publishing. PUBLISH also reaches replicas, but does not count their subscribers. After
-- a failover, an inbox may still be subscribed at the old master, now a replica. It would learn of a grant that is
-- taken back here, and its waiter would start to work.
local function listening(inbox)
  if not inbox then return false end -- not an id of ours, so there is no client
  if listeners[inbox] == nil then
    local heard = redis.pcall('PUBSUB', 'NUMSUB', inbox)
    listeners[inbox] = heard[2] ~= 0
  end
  return listeners[inbox]
end

local function announce(uuid, inbox, minted, ms)
  if not listening(inbox) then return 0 end
  local message = uuid .. ' 1 ' .. minted .. ' ' .. text(ms) .. ' ' .. now_text
  return redis.pcall('PUBLISH', inbox, message)
end

local function grant(head, owner, note, callers, looks)
  local uuid, lease, _, inbox = split_id(head)
  local ms = callers[head] and lease or math.min(lease, grant_ms)
  local minted = token_for(head) -- fails if the key has a wrong type, so it comes before any change
  leave(head)
  take(head, owner, note, ms, minted)
  -- A waiter whose inbox has no subscriber is dead, unless its last check said that it looks for its grant itself. An
  -- error does not count as dead: the next check finds the grant.
  if not callers[head] and announce(uuid, inbox, minted, ms) == 0 and not looks then
    end_now(head)
    return false
  end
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
