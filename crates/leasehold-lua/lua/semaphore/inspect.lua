--[[
Shows who holds and how long the queue is. Clears away what has ended, so that the numbers are right.

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[5]  notes     hash: id -> since, token, owner, note
ARGV[1]  most      number: how many holds to list
ARGV[2]  deadline  number, optional: of the last hold that was listed, see lib/page
ARGV[3]  last      text, optional: its member

returns {again, now_us, used, limit, waiters, ends_ms, hold…, count, pause_ms}
count includes the holds that are not listed. pause_ms is the rest of a pause, or 0; all other values leave the pause out.
A lock is one permit. ends_ms is when the last hold ends, or 0. A hold is {id, cools, permits, deadline_ms, since_ms, note}.
]]
local holds, queue, gone, timeouts, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local most, deadline, last = tonumber(ARGV[1]), ARGV[2], ARGV[3]

--#include marks
--#include semaphore
--#include inspect

local lock = Semaphore.open(nil, holds, queue, gone, timeouts, notes)
begin_writing(lock)
lock:read_hold()
local limit, used = usage(lock)
local reply = inspect(lock, most, deadline, last, used, limit)
reply[#reply + 1] = (end_of_pause(lock) or now_ms) - now_ms
return reply
