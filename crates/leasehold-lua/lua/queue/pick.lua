--[[
Returns the keys that have been due the longest, and postpones them. It removes no key that has jobs, so a worker may die
at any time (I27). Its keys are those of lib/queue_keys.

ARGV[1]  most      number: how many keys to return, at least 1
ARGV[2]  lease_ms  number: lease of the worker's locks

returns {lost, now_us, key, number, is_claimed, …}   `lost` counts the keys whose entries are missing
]]
local most = tonumber(ARGV[1])
local lease_ms = tonumber(ARGV[2])

--#include seen
--#include queue_format

local PICK_TIMEOUT_US = 1000000

allow_writes()
trim_seen()
local reply = { 0, now_text }
if is_paused() then return reply end
local picked = redis.call('ZRANGE', due_key, '-inf', now_text, 'BYSCORE', 'LIMIT', '0', most)
if not picked[1] then return reply end
-- A worker without free slots stops looking, so another one has to take care of the next key.
if picked[most] and redis.call('EXISTS', idle_key) == 1 then
  --#include watch
  local next_due = redis.call('ZRANGE', due_key, most, most, 'WITHSCORES')[2]
  if next_due then
    wake_worker_for(next_due)
  end
end

local soon = text(now_us + PICK_TIMEOUT_US)
local later = text(now_us + math.floor(lease_ms * 1000 / 3))
local scores = {}
for at, found in ipairs(redis.call('HMGET', entries_key, unpack(picked))) do
  local key = picked[at]
  if found then
    local state, head = string.match(found, STATE_AND_HEAD)
    local is_claimed = state == 'claimed'
    scores[#scores + 1] = is_claimed and later or soon
    scores[#scores + 1] = key
    reply[#reply + 1] = key
    reply[#reply + 1] = head
    reply[#reply + 1] = is_claimed and 1 or 0
  else
    redis.call('ZREM', oldest_key, key)
    redis.call('ZREM', due_key, key)
    reply[1] = reply[1] + 1
  end
end
if scores[1] then
  redis.call('ZADD', due_key, unpack(scores))
end
return reply
