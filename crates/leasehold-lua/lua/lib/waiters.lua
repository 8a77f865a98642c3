-- What is known about waiters.
-- `lock.queue` is a zset: id -> ticket. `lock.timeouts` is a hash: id -> deadline_ms|owner|note. It is
-- deadline_ms!until_ms|owner|note for a waiter that is expected until then, even if it receives no messages.
-- `#` is the last ticket.
-- Each waiter has a deadline of its own, and no other waiter changes its ticket or deadline (I12). A waiter without a
-- deadline counts as dead.
--#include clock
--#include ids
--#include terms

-- Returns the deadline of a waiter and for how much longer it is expected. Then its owner and note.
local function read_waiter(value)
  local deadline, expected, owner, note = string.match(value or '', '^(%d+)!?(%d*)|([^|]*)|(.*)')
  if not deadline then return 0, -now_ms end
  return deadline + 0, (expected == '' and 0 or expected) - now_ms, owner, note
end

-- Whether a message to this inbox may arrive. If the user may not ask, the answer is yes.
local listeners = {}
local function listening(inbox)
  if not inbox or inbox == '' then return false end -- there is no client
  if listeners[inbox] == nil then listeners[inbox] = redis.pcall('PUBSUB', 'NUMSUB', inbox)[2] ~= 0 end
  return listeners[inbox]
end

-- Whether a waiter is alive, and would learn of a grant. All others are skipped, whether they fit or not. If one is
-- alive after all, its next check brings it back to its old place.
local function is_present(id, deadline, expected_ms)
  if is_new_master then return deadline > now_ms end -- its session may still subscribe at the former master
  return deadline > now_ms and (expected_ms > 0 or listening(inbox_of(id)))
end

-- I17: keeps both keys at least until the deadline of a waiter that calls now.
local function keep_queue(lock, deadline)
  local wait_ms = lock.terms.wait_ms
  if redis.call('PTTL', lock.queue) < wait_ms then redis.call('PEXPIREAT', lock.queue, deadline) end
  if redis.call('PTTL', lock.timeouts) < wait_ms then redis.call('PEXPIREAT', lock.timeouts, deadline) end
end
