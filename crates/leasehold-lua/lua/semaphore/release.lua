--[[
Ends an acquisition: a hold is released, a waiter leaves the queue. Then grants the lock to the waiters that now fit. To
release and to cancel is the same call, because a client may not know yet that it was granted the lock.

KEYS[1]  holds        zset: id -> deadline, ms; limit and used
KEYS[2]  queue        zset: waiting id -> ticket
KEYS[3]  timeouts     hash: waiting id -> deadline, owner, note
KEYS[4]  gone         zset: what has ended -> how long that is remembered, ms
KEYS[5]  notes        hash: id -> since, token, owner, note
ARGV[1]  id           text: uuid|lease_ms|share|inbox
ARGV[2]  late         number: 1 if an acquire of this id may still arrive
ARGV[3]  at_least_ms  number: after a shorter hold, the lock stays closed for the rest; negative: that rest
ARGV[4]  terms        text: settings of the session, see lib/terms

returns {1, again}                                  released
returns {4, again, position, left_ms, now_us, hold}  left the queue;   hold = {id, cools, permits, deadline_ms, since_ms, note} of one that holds, if any
returns {0, again, why}                             not held: 0 absent, 1 adopted by another, 2 forced away
]]
local holds, queue, timeouts, gone, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local id, late, at_least_ms, terms = ARGV[1], ARGV[2], ARGV[3], ARGV[4]

--#include clock

-- The usual case: it is held, its owner has no other hold, nobody waits, and no acquire may still arrive. ZREM comes
-- first: Redis refuses it on a replica, as it should, but not for lack of memory, and then it allows the ZADD too.
if late == '0' and at_least_ms == '0' and redis.call('EXISTS', queue) == 0 then
  local found = redis.call('ZMSCORE', holds, id, '=' .. id, '#u')
  local about = found[1] and tonumber(found[1]) > now_ms and redis.call('HGET', notes, id)
  local owner = about and string.match(about, '^%d+|%d+|([^|]*)|')
  if owner and redis.call('HGET', notes, '=' .. owner) == cmsgpack.pack({ id }) then
    local weight = tonumber(found[2] or string.match(id, '^[^|]*|%d+|(%d+)|'))
    redis.call('ZREM', holds, id, '=' .. id)
    redis.call('ZADD', holds, text(tonumber(found[3]) - weight), '#u')
    redis.call('HDEL', notes, id, '=' .. owner)
    return '1 0'
  end
end

at_least_ms = tonumber(at_least_ms)

--#include terms
--#include queue
--#include shares
--#include semaphore
--#include settle
--#include release

return release()
