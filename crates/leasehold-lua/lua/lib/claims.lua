-- What `queue/claim` and `queue/finish` share. `queue.rs` reads the codes.
--#include backlog
local NO_JOB, CLAIMED, SUSPECT, BLOCKED, DEAD, SKIPPED = 0, 1, 2, 3, 4, 5

-- Whether the fair lock is held under this fencing token.
local function is_holder(holds, fence) return redis.call('HGET', holds, 'token') == fence end

local function has_claim(entry, fence) return entry and entry[STATE] == 'claimed' and entry[CLAIM] == fence end

local function claimed(entry, job)
  if not job then return { NO_JOB } end
  return { CLAIMED, entry[HEAD], entry[ATTEMPTS], job[ID], job[PAYLOAD] }
end
