-- Absent waiters don't count towards a full queue. Looking at all waiters would take too long (I18).
--#include waiters

-- The absent ones among 16 random waiters. The calls of a group share these 16 until some are removed. So the general
-- path finds those that have stopped a short path. `nil` if the queue is empty.
local samples = {}
local function absent_in_sample(lock)
  local sample, absent = samples[lock.queue] or redis.call('ZRANDMEMBER', lock.queue, 16), {}
  if not sample[1] then return nil end
  samples[lock.queue] = sample
  for i, entry in ipairs(redis.call('HMGET', lock.timeouts, unpack(sample))) do
    if not is_present(sample[i], read_waiter(entry)) then absent[#absent + 1] = sample[i] end
  end
  return absent
end
