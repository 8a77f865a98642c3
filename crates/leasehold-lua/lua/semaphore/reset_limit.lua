--[[
Takes back a limit that was set, or whose origin is unknown: the lowest number of the live processes applies. Then grants
permits to the waiters that now fit.

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[5]  notes     hash: id -> since, token, owner, note; origin of the limit
ARGV[1]  limit     number: the limit, if the server knows no live process
ARGV[2]  terms     text: settings of the session, see lib/terms

returns {again, now_us}   it is taken back
]]
local holds, queue, gone, timeouts, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local limit, terms = tonumber(ARGV[1]), ARGV[2]

--#include clock
--#include terms
--#include marks
--#include limit
--#include semaphore
--#include settle

local lock = Semaphore.open(read_terms(terms), holds, queue, gone, timeouts, notes)
begin_writing(lock)
lock:read_hold()
local origin = read_origin(lock)
review(origin)
origin.bound, origin.is_set = 0, false
-- The keys no longer have to last for 30 days, but they do have to outlast every hold (I17).
store(lock, origin, limit, tonumber(redis.call('ZRANGE', holds, -1, -1, 'WITHSCORES')[2] or 0))
return { settle(lock, {}), now_text }
