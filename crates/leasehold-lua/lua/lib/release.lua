-- Ends an acquisition: a hold is released, a waiter leaves the queue. This is the general path, for any kind of lock in
-- any state.
--#include codes
--#include clock
--#include marks
--#include queue
--#include settle

-- Without `at_least_ms`, the caller only leaves the queue, and keeps a grant that has met it.
local function release(lock, late, at_least_ms, id)
  begin_writing(lock)
  lock:read_hold()
  -- Its checks may have given way, so a waiter that leaves may not know that the lock has become free.
  if not at_least_ms and lock:fits(id) == 1 then pcall(settle, lock, { [id] = true }) end
  local reply
  if lock:cools(id) then
    reply = { RELEASED, 0 }
  elseif lock:holds_id(id) then
    if not at_least_ms then return { TAKEN, lock:token_of(id), lock:left_of(id), now_text } end
    lock:drop_entry(id, at_least_ms)
    reply = { RELEASED, 0 }
  else
    local position = redis.call('ZRANK', lock.queue, id)
    if position then
      leave(lock, id)
      reply = { LEFT, 0, position, lock:hold_left(), now_text, lock:who_holds(id) }
    else
      reply = { NOT_HELD, 0, lock:why_not_held(id) }
    end
  end
  if late == '1' then mark(lock, id) end
  lock.has_changed = true
  -- I7: the hold has ended by now. An error in granting the next one (because its token key has a wrong type, say) must
  -- not hide that.
  local has_settled, again = pcall(settle, lock, {})
  reply[2] = has_settled and again or 0
  return reply
end
