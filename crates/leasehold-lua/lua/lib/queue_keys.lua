-- The Redis keys of a job queue, which all its scripts get first. PROTOCOL.md describes them. In these scripts, `key` alone
-- is always a job key: the string that a user pushes with a job.
local entries_key, jobs_key, due_key, oldest_key = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local failed_key, seen_key, idle_key, pause_key = KEYS[5], KEYS[6], KEYS[7], KEYS[8]

-- What a job counts in addition to its key, id and payload.
local JOB_OVERHEAD_BYTES = 128
-- The replies of `queue/claim` and `queue/finish`.
local NO_JOB, CLAIMED, SUSPECT, BLOCKED, DEAD, SKIPPED = 0, 1, 2, 3, 4, 5
