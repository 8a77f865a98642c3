-- Grants the lock to the first waiters, as long as they fit.
--#include codes
--#include clock
--#include ids
--#include marks
--#include terms
--#include waiters
--#include queue
--#include remind
local MOST_DEAD, MOST_GRANTS = 32, 128

-- I1: a grant is never taken back. The result of PUBLISH proves nothing, because the message also reaches replicas and
-- the other nodes of a cluster, whose subscribers it does not count.
local function grant(lock, head, owner, note, callers, expected_ms)
  local uuid, lease, _, inbox = split_id(head)
  local is_notified = not callers[head] and listening(inbox)
  local grant_ms = is_notified and lock.terms.grant_ms or brief_grant_ms(lock)
  if is_new_master then is_notified = not callers[head] and inbox ~= '' end -- another node may deliver the message
  local ms = callers[head] and lease or math.min(lease, math.max(grant_ms, expected_ms))
  local minted = lock:token_for(head) -- fails if the key has a wrong type, so it comes before any change
  leave(lock, head)
  lock:take(head, owner, note, ms, minted)
  -- After an error, the waiter's next check finds the grant.
  if is_notified then
    redis.pcall('PUBLISH', inbox, uuid .. ' ' .. WAS_GRANTED .. ' ' .. minted .. ' ' .. text(ms) .. ' ' .. now_text)
  end
end

-- I25: `has_changed` says that a hold may end earlier than before, or that another waiter is first. A caller learns the
-- time from its reply.
local function remind_head(lock, head, callers)
  if lock.has_changed and head and not callers[head] then remind(lock.terms, head, lock:hold_left()) end
  lock.has_changed = false
end

-- I21: afterwards the queue is empty, or its head is present and does not fit. Otherwise `settle` has reached a bound
-- and returns 1: the client repeats the call at once (I18).
-- `callers` maps the ids of the current call to true. They learn of the grant from the reply, and get their full lease.
-- One that never fits is changed to false. All others get one message, and the short grant lease, or a lease for as
-- long as they are expected.
local function settle(lock, callers)
  if lock.unswept == 1 then return 1 end
  local dead, granted = 0, 0
  while dead < MOST_DEAD and granted < MOST_GRANTS do
    local head = redis.call('ZRANGE', lock.queue, '0', '0')[1]
    if not head then
      -- Only a hash can be ours.
      if type(redis.pcall('HLEN', lock.timeouts)) == 'number' then redis.call('DEL', lock.timeouts) end
      return 0
    end
    if is_in_grace then return 0 end
    local deadline, expected_ms, owner, note = waiter(lock, head)
    local room = lock:fits(head, owner)
    if not (callers[head] or is_present(head, deadline, expected_ms)) then
      leave(lock, head)
      dead = dead + 1
    elseif room == 0 then
      remind_head(lock, head, callers)
      return 0
    elseif room < 0 then
      leave(lock, head)
      if not callers[head] then notify_id(head, WAS_REFUSED) end
      callers[head], dead = false, dead + 1
    else
      grant(lock, head, owner, note, callers, expected_ms)
      granted = granted + 1
    end
  end
  remind_head(lock, redis.call('ZRANGE', lock.queue, '0', '0')[1], callers) -- the next call may change nothing
  return 1
end
