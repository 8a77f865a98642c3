--[[
Acquires permits or joins the queue. A repeated call returns the present state of its id.

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[4]  gone      zset: what has ended -> how long that is remembered, ms
KEYS[5]  notes     hash: id -> since, token, owner, note; origin of the limit
ARGV[1]  id        text: uuid|lease_ms|share|inbox
ARGV[2]  owner     text: its owner
ARGV[3]  note      text: description of the holder, for people
ARGV[4]  lease_ms  number: length of the lease
ARGV[5]  mode      text: wait, try, or the length of the longest queue to join
ARGV[6]  terms     text: settings of the session, see lib/terms
ARGV[7]  limit     number: the limit, if the server knows none; negative: this process's number for lib/limit

returns {1, token, left_ms, now_us}                       taken; token is 0
returns {0, position, check_ms, ticket, again, now_us}    queued
returns {2, left_ms, again, now_us}                       busy (mode try)
returns {3, left_ms, again, now_us}                       the queue is full
returns {4, now_us}                                       cancelled before it arrived
returns {5, now_us}                                       its weight is over the limit
If the server has another limit, that limit follows as text.
]]
local holds, queue, timeouts, gone, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local id, owner, note, lease_ms, mode, terms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4]), ARGV[5], ARGV[6]
local limit = tonumber(ARGV[7])

--#include clock

local is_new_limit = false
if limit < 0 then
--#include limit
  limit = -limit
  is_new_limit = follow(limit, id)
end

-- The usual case: it fits, nobody waits, nothing was cancelled, nothing has expired, and the owner holds nothing else.
local found = redis.call('ZMSCORE', holds, id, '-' .. id, '#u', '#l')
local server = tonumber(found[4] or 0)
local sum = tonumber(found[3] or 0) + tonumber(string.match(id, '^[^|]*|%d+|(%d+)|'))
if not found[1] and not found[2] and sum <= server
  and redis.call('EXISTS', queue, gone) == 0
  and redis.call('ZCOUNT', holds, '1000000000', text(now_ms)) == 0
  and redis.call('HEXISTS', notes, '=' .. owner) == 0 then
  local since = string.sub(now_text, 1, -4) -- the same moment in milliseconds
  redis.call('HSET', notes, id, since .. '|0|' .. owner .. '|' .. note, '=' .. owner, cmsgpack.pack({ id }))
  -- I17: both keys last as long as the hold and at least a minute, with some slack so that this seldom runs. It comes
  -- before the hold, so that a user who may not set an expiry gets no permit.
  local least_ms = math.max(lease_ms, 60000)
  local ends = text(now_ms + least_ms + 15000)
  if redis.call('PTTL', holds) < least_ms then redis.call('PEXPIREAT', holds, ends) end
  if redis.call('PTTL', notes) < least_ms then redis.call('PEXPIREAT', notes, ends) end
  redis.call('ZADD', holds, text(now_ms + lease_ms), id, text(sum), '#u')
  if server ~= limit then return { 1, '0', lease_ms, now_text, 'limit|' .. text(server) } end
  return '1 0 ' .. ARGV[4] .. ' ' .. now_text
end

--#include terms
--#include queue
--#include shares
--#include semaphore
--#include settle
--#include acquire

set_up(limit)
server = score('#l')
local reply = acquire()
-- I21: a new limit may have made room, and these replies can come without a look at the queue.
if is_new_limit and (reply[1] == 1 or reply[1] >= 4) then settle({}) end
if server ~= limit then reply[#reply + 1] = 'limit|' .. text(server) end
return reply
