--[[
Shows who holds and how long the queue is. Reads only.

KEYS[1]  holds     hash: the hold
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  token     string: the last fencing token
KEYS[5]  timeouts  hash: waiting id -> deadline, owner, note
ARGV[1]  most      number: how many holds to list

returns {again, now_us, used, limit, waiters, ends_ms, hold…}
A lock is one permit. ends_ms is when the last hold ends, or 0. A hold is {id, cools, permits, deadline_ms, since_ms, note}.
]]
local holds, queue, gone, token, timeouts = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local most = tonumber(ARGV[1])

--#include clock
--#include mutex

local lock = Mutex.open(nil, holds, queue, gone, token, timeouts)
lock:read_hold()
local hold, entries = lock.hold, {}
for id, _ in pairs(hold.entries) do entries[#entries + 1] = id end
table.sort(entries, function(one, other) return hold.entries[one] < hold.entries[other] end)
local ends_ms = hold.exists and now_ms + lock:hold_left() or 0
local reply = { 0, now_text, hold.exists and 1 or 0, 1, redis.call('ZCARD', queue), text(ends_ms) }
for i = 1, math.min(most, #entries) do reply[#reply + 1] = lock:describe(entries[i]) end
return reply
