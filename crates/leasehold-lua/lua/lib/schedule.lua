-- Decides when the workers of a job queue may pick a key, and wakes them.
--#include clock
--#include queue_keys

local MOST_WAKE_UPS = 8

-- A write that changes nothing. A replica refuses it, and after it a full server refuses no write of this script.
local function allow_writes()
  redis.call('ZREM', due_key, '')
end

local function is_paused()
  return redis.call('EXISTS', pause_key) == 1
end

-- Sends a message to a random idle session that still listens. If the message is lost, all of them look within a
-- second (I11).
local function wake_worker()
  --#include queue_format
  local count = redis.call('ZCARD', idle_key)
  -- A hash of the time. Before Redis 7, `math.random` gives every script the same numbers.
  local random = now_us % 65521 * 40503 % 65521
  for tried = 0, math.min(count, MOST_WAKE_UPS) - 1 do
    local rank = text(random % (count - tried))
    local listener = redis.call('ZRANGE', idle_key, rank, rank)[1]
    redis.call('ZREM', idle_key, listener)
    local uuid, inbox = string.match(listener, UUID_AND_INBOX)
    local is_listening = inbox and redis.pcall('PUBLISH', inbox, uuid .. WAKE_UP) ~= 0
    if is_listening then return end
  end
end

local function make_due(key)
  redis.call('ZADD', due_key, now_text, key)
  wake_worker()
end
