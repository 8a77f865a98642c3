--[[
Acquires one side of the lock or joins its queue. A repeated call returns the present state of its id.

KEYS[1]  holds     zset: id -> deadline, ms
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[4]  token     string: the last fencing token
KEYS[5]  gone      zset: what has ended -> how long that is remembered, ms
KEYS[6]  notes     hash: id -> since, token, owner, note
ARGV[1]  id        text: uuid|lease_ms|share|inbox
ARGV[2]  owner     text: its owner
ARGV[3]  note      text: description of the holder, for people
ARGV[4]  lease_ms  number: length of the lease
ARGV[5]  mode      text: wait, try, or the length of the longest queue to join
ARGV[6]  terms     text: settings of the session, see lib/terms

returns {1, token, left_ms, now_us}                       taken; a reader is given the last writer's token
returns {0, position, check_ms, ticket, again, now_us}    queued
returns {2, left_ms, again, now_us}                       busy (mode try)
returns {3, left_ms, again, now_us}                       the queue is full
returns {4, now_us}                                       cancelled before it arrived
returns {6, now_us}                                       the owner has too many entries
]]
local holds, queue, timeouts, token, gone, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6]
local id, owner, note, lease_ms, mode, terms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4]), ARGV[5], ARGV[6]

--#include clock
--#include token

local reads = string.find(id, '^[^|]*|%d+|r|')

-- No writer holds, nothing has expired, and neither id nor owner is known. An id in its cool-down was released, so this
-- is a late copy.
local function beside_readers()
  local first = redis.call('ZRANGE', holds, '0', '0', 'WITHSCORES')
  if tonumber(first[2] or 0) <= now_ms then return false end
  local against = redis.call('ZMSCORE', holds, '~w', '-' .. id)
  if against[1] or against[2] then return false end
  local known = redis.call('HMGET', notes, id, '=' .. owner)
  return not (known[1] or known[2])
end

-- The usual cases: the lock is free, or a reader joins other readers. In any other case this changes nothing.
local function quickly()
  -- EXISTS counts a key as often as it is named. So 0 to 2 means that nobody waits and nothing was cancelled.
  local there = redis.call('EXISTS', holds, notes, queue, queue, queue, gone, gone, gone)
  if there ~= 0 and not (reads and there == 2 and beside_readers()) then return nil end
  local minted = reads and (redis.call('GET', token) or '0') or mint(id)
  if not tonumber(minted) then return nil end
  local deadline = text(now_ms + lease_ms)
  if not reads then
    redis.call('ZADD', holds, deadline, id, deadline, '~w')
  elseif redis.call('ZADD', holds, 'NX', deadline, id) == 0 then
    return nil -- held, and its note was lost
  end
  local since = string.sub(now_text, 1, -4) -- the same moment in milliseconds
  local about = since .. '|' .. minted .. '|' .. owner .. '|' .. note
  redis.call('HSET', notes, id, about, '=' .. owner, cmsgpack.pack({ id }))
  -- I17: without an expiry the hold would never end, so a user who may not set one gets no hold.
  local refused
  if there == 0 or redis.call('PTTL', holds) < lease_ms then refused = redis.pcall('PEXPIREAT', holds, deadline) end
  if there == 0 or redis.call('PTTL', notes) < lease_ms then refused = redis.pcall('PEXPIREAT', notes, deadline) end
  if type(refused) == 'table' then
    redis.call('ZREM', holds, id, '~w')
    redis.call('HDEL', notes, id, '=' .. owner)
    return refused
  end
  return '1 ' .. minted .. ' ' .. ARGV[4] .. ' ' .. now_text
end

local done = quickly()
if done then return done end

--#include terms
--#include queue
--#include shares
--#include rwlock
--#include settle
--#include acquire

return acquire()
