--[[
Acquires the lock or joins its queue. A repeated call returns the present state of its id.

KEYS[1]  holds     hash: the hold
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[4]  token     string: the last fencing token
KEYS[5]  gone      zset: what has ended -> how long that is remembered, ms
ARGV[1]  id        text: uuid|lease_ms|share|inbox
ARGV[2]  owner     text: the owner, who can hold it several times
ARGV[3]  note      text: description of the holder, for people
ARGV[4]  lease_ms  number: length of the lease
ARGV[5]  mode      text: wait, try, or the length of the longest queue to join
ARGV[6]  terms     text: settings of the session, see lib/terms

returns {1, token, left_ms, now_us}                       taken
returns {0, position, check_ms, ticket, again, now_us}    queued
returns {2, left_ms, again, now_us}                       busy (mode try)
returns {3, left_ms, again, now_us}                       the queue is full
returns {4, now_us}                                       cancelled before it arrived
returns {6, now_us}                                       the owner has too many entries
]]
local holds, queue, timeouts, token, gone = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local id, owner, note, lease_ms, mode, terms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4]), ARGV[5], ARGV[6]

--#include clock
--#include token

-- The usual case: the lock is free, nobody waits, and nothing was cancelled.
if redis.call('EXISTS', holds, queue, gone) == 0 then
  local minted = mint(id)
  local deadline = text(now_ms + lease_ms)
  local since = string.sub(now_text, 1, -4) -- the same moment in milliseconds
  redis.call('HSET', holds, 'owner', owner, 'token', minted, id, deadline .. '|' .. since .. '|' .. note)
  -- I17: without an expiry the hold would never end, so a user who may not set one gets no hold.
  local ends = redis.pcall('PEXPIREAT', holds, deadline)
  if type(ends) == 'table' then
    redis.call('DEL', holds)
    return ends
  end
  return '1 ' .. minted .. ' ' .. ARGV[4] .. ' ' .. now_text
end

--#include terms
--#include mutex
--#include queue
--#include settle
--#include acquire

return acquire()
