--[[
Takes back a limit that was set, or whose origin is unknown: the lowest number of the live processes applies. Then grants
permits to the waiters that now fit.

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[4]  gone      zset: what has ended -> how long that is remembered, ms
KEYS[5]  notes     hash: id -> since, token, owner, note; origin of the limit
ARGV[1]  limit     number: the limit, if the server knows no live process
ARGV[2]  terms     text: settings of the session, see lib/terms

returns {again, now_us}   it is taken back
]]
local holds, queue, timeouts, gone, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local limit, terms = tonumber(ARGV[1]), ARGV[2]

--#include terms
--#include clock
--#include queue
--#include shares
--#include semaphore
--#include limit
--#include settle

redis.call('ZREMRANGEBYRANK', gone, 0, -10001)
read_hold()
local origin = read_origin()
review(origin)
origin.bound, origin.is_set = 0, false
-- The keys no longer have to last for 30 days, but they do have to outlast every hold (I17).
store(origin, limit, tonumber(redis.call('ZRANGE', holds, -1, -1, 'WITHSCORES')[2] or 0))
return { settle({}), now_text }
