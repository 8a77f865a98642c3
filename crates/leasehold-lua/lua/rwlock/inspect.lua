--[[
Shows who holds and how long the queue is. Reads only.

KEYS[1]  holds     zset: id -> deadline, ms
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  token     string: the last fencing token
KEYS[5]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[6]  notes     hash: id -> since, token, owner, note
ARGV[1]  most      number: how many holds to list
ARGV[2]  deadline  number, optional: of the last hold that was listed, see lib/page
ARGV[3]  last      text, optional: its member

returns {again, now_us, used, limit, waiters, ends_ms, hold…, count}   count includes the holds that are not listed
A lock is one permit. ends_ms is when the last hold ends, or 0. A hold is {id, cools, permits, deadline_ms, since_ms, note}.
]]
local holds, queue, gone, token, timeouts, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6]
local most, deadline, last = tonumber(ARGV[1]), ARGV[2], ARGV[3]

--#include rwlock
--#include inspect

local lock = RwLock.open(nil, holds, queue, gone, token, timeouts, notes)
return inspect(lock, most, deadline, last, math.min(count_live(lock), 1), 1)
