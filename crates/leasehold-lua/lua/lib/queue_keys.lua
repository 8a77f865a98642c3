-- The Redis keys of a job queue, which all its scripts get first. PROTOCOL.md describes them. In these scripts, `key` alone
-- is always a job key: the string that a user pushes with a job.
local entries_key = KEYS[1]
local jobs_key = KEYS[2]
local due_key = KEYS[3]
local oldest_key = KEYS[4]
local failed_key = KEYS[5]
local seen_key = KEYS[6]
local idle_key = KEYS[7]
local pause_key = KEYS[8]

-- What a job counts in addition to its key, id and payload.
local JOB_OVERHEAD_BYTES = 128
-- The replies of `queue/claim` and `queue/finish`.
local NO_JOB = 0
local CLAIMED = 1
local SUSPECT = 2
local BLOCKED = 3
local DEAD = 4
local SKIPPED = 5

-- The field of a job in `:jobs`, and its member in `:failed`.
local function field_of(key, number)
  return number .. '|' .. key
end
