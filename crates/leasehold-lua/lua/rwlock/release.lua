--[[
Ends an acquisition: a hold is released, a waiter leaves the queue. Then grants the lock to the waiters that now fit. To
release and to cancel is the same call, because a client may not know yet that it was granted the lock.

KEYS[1]  holds        zset: id -> deadline, ms
KEYS[2]  queue        zset: waiting id -> ticket
KEYS[3]  timeouts     hash: waiting id -> deadline, owner, note
KEYS[4]  token        string: the last fencing token
KEYS[5]  gone         zset: what has ended -> how long that is remembered, ms
KEYS[6]  notes        hash: id -> since, token, owner, note
ARGV[1]  id           text: uuid|lease_ms|share|inbox
ARGV[2]  late         number: 1 if an acquire of this id may still arrive
ARGV[3]  at_least_ms  number: after a shorter hold, the lock stays closed for the rest; negative: that rest
ARGV[4]  terms        text: settings of the session, see lib/terms

returns {1, again}                                  released
returns {4, again, position, left_ms, now_us, hold}  left the queue;   hold = {id, cools, permits, deadline_ms, since_ms, note} of one that holds, if any
returns {0, again, why}                             not held: 0 absent, 1 adopted by another, 2 forced away
]]
local holds, queue, timeouts, token, gone, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6]
local id, late, at_least_ms, terms = ARGV[1], ARGV[2], ARGV[3], ARGV[4]

--#include clock

-- The usual cases: nobody waits, no acquire may still arrive, and the hold is alone, or reads beside others as its
-- owner's only hold. Redis refuses DEL and ZREM on a replica, as it should, but not for lack of memory. In any other
-- case this changes nothing.
local function quickly()
  local deadline = redis.call('ZSCORE', holds, id)
  if not deadline or tonumber(deadline) <= now_ms or redis.call('EXISTS', queue) == 1 then return nil end
  local _, _, share = string.find(id, '^[^|]*|%d+|(%w+)|')
  local alone = share == 'r' and 1 or 2 -- the writer's deadline stands beside it
  if redis.call('ZCARD', holds) == alone and redis.call('HLEN', notes) == 2
    and (share == 'r' or redis.call('ZSCORE', holds, '~w')) then
    redis.call('DEL', holds, notes)
    return '1 0'
  end
  if share ~= 'r' then return nil end
  local owner = string.match(redis.call('HGET', notes, id) or '', '^%d+|%d+|([^|]*)|')
  if not owner or redis.call('HGET', notes, '=' .. owner) ~= cmsgpack.pack({ id }) then return nil end
  redis.call('ZREM', holds, id)
  redis.call('HDEL', notes, id, '=' .. owner)
  return '1 0'
end

local done = late == '0' and at_least_ms == '0' and quickly()
if done then return done end

at_least_ms = tonumber(at_least_ms)

--#include terms
--#include token
--#include queue
--#include shares
--#include rwlock
--#include settle
--#include release

return release()
