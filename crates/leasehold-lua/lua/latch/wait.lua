--[[
Returns the state of the latch. If it is armed, also registers the session's inbox for a message, in the same call, so
that no change is missed in between. The session repeats the call once a second. That keeps it registered, and it learns
what a lost message would have said (I11).

KEYS[1]  latch     hash: the latch
KEYS[2]  ids       zset: the call that armed it, and the ids that have counted
KEYS[3]  waiters   zset: uuid|inbox -> until when that session listens, ms
ARGV[1]  listener  text: uuid|inbox
ARGV[2]  wait_ms   number: how long a silent session stays registered
ARGV[3]  check_ms  number: longest pause until it looks again

returns {0, generation, check_ms, outcomes}   armed; the session gets a message when that changes
returns {1, generation, 0, outcomes}          open
returns {2, generation, 0, outcomes}          reset, and not armed again
returns {3, 0, 0, outcomes}                   not armed
]]
local latch, ids, waiters = KEYS[1], KEYS[2], KEYS[3]
local listener, wait_ms, check_ms = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])

--#include clock
--#include latch

-- A write that changes nothing: see count_down. So waiting works at maxmemory too, which costs one entry per session.
redis.call('ZREMRANGEBYRANK', waiters, '0', '-100001')
read_latch()
local now_is = state()
if now_is ~= WAITS then
  redis.call('ZREM', waiters, listener)
  if now_is == OPEN then return { 1, text(generation), 0, outcomes() } end
  if now_is == RESET then return { 2, text(generation), 0, outcomes() } end
  return { 3, 0, 0, outcomes() }
end

local listens_until, lasts_ms = text(now_ms + wait_ms), redis.call('PTTL', waiters)
redis.call('ZADD', waiters, listens_until, listener)
if lasts_ms < wait_ms then
  local refused = redis.pcall('PEXPIREAT', waiters, listens_until)
  if type(refused) == 'table' then
    redis.call('ZREM', waiters, listener)
    return refused
  end
end
-- Removes dead sessions, a few in each call. The first to wait has found no key.
if lasts_ms ~= -2 then
  local dead = #redis.call('ZRANGE', waiters, '-inf', since_text, 'BYSCORE', 'LIMIT', '0', MOST_SWEPT)
  if dead > 0 then redis.call('ZREMRANGEBYRANK', waiters, '0', dead - 1) end
end
-- No message is sent when the latch expires, so the session has to ask again by then.
local ends_ms = redis.call('PTTL', latch)
if ends_ms >= 0 then check_ms = math.max(1, math.min(check_ms, ends_ms)) end
return { 0, text(generation), check_ms, outcomes() }
