-- A pause of a semaphore is a hold that is heavier than the limit. So nothing fits beside it. It has a fixed id,
-- and neither an owner nor an inbox.
-- #u must stay below LEAST_DEADLINE, or it would be removed as an expired hold. So there is only one pause, and both the
-- limit and the other permits in use stay below its weight (I14).
--#include clock
local PAUSE, PAUSE_WEIGHT = 'pause|604800000|500000000|', 500000000

-- Comes before a limit is stored. Fails if permits would then fit beside a pause.
local function check_limit(lock, limit)
  if limit >= PAUSE_WEIGHT and tonumber(redis.call('ZSCORE', lock.holds, PAUSE) or 0) > now_ms then
    error('the limit of a paused semaphore must be below 500000000', 0)
  end
end
