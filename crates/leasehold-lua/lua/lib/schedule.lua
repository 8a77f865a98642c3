-- Decides when the workers of a job queue may pick a key, and wakes them.
--#include queue_keys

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

-- Wakes a worker even if `at` is in the future, so that it knows when to look again.
local function schedule(key, at)
  redis.call('ZADD', due_key, at, key)
  wake_worker()
end
