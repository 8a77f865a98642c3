-- What `queue/claim` and `queue/finish` share on their general paths.
--#include backlog

-- Whether the fair lock is held under this fencing token.
local function is_holder(holds, fence)
  return redis.call('HGET', holds, 'token') == fence
end

local function has_claim(entry, fence)
  return entry and entry.state == 'claimed' and entry.claim == fence
end

local function claimed(entry, job)
  if not job then return { NO_JOB } end
  return { CLAIMED, entry.head, entry.attempts, job.pushed, job.id, job.payload }
end
