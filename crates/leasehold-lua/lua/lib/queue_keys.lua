-- The Redis keys of a job queue, which all its scripts get first. PROTOCOL.md describes them. In these scripts, `key` alone
-- is always a job key: the string that a user pushes with a job.
--#include clock
local entries_key, jobs_key, due_key, oldest_key = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local failed_key, seen_key, idle_key, pause_key = KEYS[5], KEYS[6], KEYS[7], KEYS[8]

local MOST_WAKE_UPS = 8

-- A write that changes nothing. A replica refuses it, and after it a full server refuses no write of this script.
local function allow_writes() redis.call('ZREM', due_key, '') end

local function is_paused() return redis.call('EXISTS', pause_key) == 1 end

-- Sends a message to one idle session that still listens. If the message is lost, all of them look within a second (I11).
local function wake_worker()
  for _ = 1, MOST_WAKE_UPS do
    local listener = redis.call('ZRANGE', idle_key, '-1', '-1')[1]
    if not listener then return end
    redis.call('ZREM', idle_key, listener)
    local uuid, inbox = string.match(listener, '^([^|]*)|(.*)$')
    if inbox and redis.pcall('PUBLISH', inbox, uuid .. ' 4 1 1') ~= 0 then return end
  end
end
