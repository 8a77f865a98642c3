--[[
Sets the limit, then grants permits to the waiters that now fit. A lower limit revokes no permits, but none are granted
until those in use fit it. The numbers of processes change nothing until the limit is taken back.

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[5]  notes     hash: id -> since, token, owner, note; origin of the limit
ARGV[1]  limit     number: the new limit
ARGV[2]  keep_ms   number: how long the semaphore keeps it at least
ARGV[3]  terms     text: settings of the session, see lib/terms

returns {again, now_us}   it is set
]]
local holds, queue, gone, timeouts, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local limit, keep_ms, terms = tonumber(ARGV[1]), tonumber(ARGV[2]), ARGV[3]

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
origin.bound, origin.is_set = limit, true
store(lock, origin, limit, math.max(origin.ends_ms, now_ms + keep_ms))
return { settle(lock, {}), now_text }
