--[[
Returns the size and the age of the backlog. Its keys are those of lib/queue_keys.

returns {jobs, bytes, keys, blocked keys, dead letters, age of the oldest job in µs, rest of the pause in ms}
]]

--#include backlog

local _, totals = read_entry('')
local key_count = redis.call('ZCARD', oldest_key)
local blocked = math.max(key_count - redis.call('ZCARD', due_key), 0) -- I27
local pushed = redis.call('ZRANGE', oldest_key, '0', '0', 'WITHSCORES')[2] or now_us
local age_us, pause_ms = text(math.max(now_us - pushed, 0)), math.max(redis.call('PTTL', pause_key), 0)
return { totals.jobs, totals.bytes, key_count, blocked, totals.dead_jobs, age_us, pause_ms }
