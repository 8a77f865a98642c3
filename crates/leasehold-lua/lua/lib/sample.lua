-- Absent waiters don't count towards a full queue. Looking at all waiters would take too long (I18).
--#include clock
--#include ids
--#include waiters

-- The absent ones among 16 random waiters. The calls of a group share these 16 until some are removed. So the general
-- path finds those that have stopped a short path. `nil` if the queue is empty.
local samples = {}
local function absent_in_sample(lock)
  local sample, absent = samples[lock.queue] or redis.call('ZRANDMEMBER', lock.queue, 16), {}
  if not sample[1] then return nil end
  samples[lock.queue] = sample
  local inboxes = {}
  for i = 1, #sample do
    inboxes[i] = inbox_of(sample[i]) or ''
  end
  -- If the user may not ask, there are no counts.
  local counts = redis.pcall('PUBSUB', 'NUMSUB', unpack(inboxes))
  for i, entry in ipairs(redis.call('HMGET', lock.timeouts, unpack(sample))) do
    -- Most waiters are subscribed and alive, and need no closer look. Some servers answer in another order.
    local is_in_place = counts.err or counts[2 * i - 1] == inboxes[i]
    local is_subscribed = is_in_place and counts[2 * i] ~= 0 and inboxes[i] ~= ''
    local deadline = string.match(entry or '', '^%d+') or 0
    local is_surely_present = is_subscribed and deadline + 0 > now_ms
    if not is_surely_present and not is_present(sample[i], read_waiter(entry)) then
      absent[#absent + 1] = sample[i]
    end
  end
  return absent
end
