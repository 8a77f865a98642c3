--[[
Ends an acquisition: a hold is released, a waiter leaves the queue. Then grants the lock to the next waiter. To release
and to cancel is the same call, because a client may not know yet that it was granted the lock.

KEYS[1]  holds        hash: the hold
KEYS[2]  queue        zset: waiting id -> ticket
KEYS[3]  timeouts     hash: waiting id -> deadline, owner, note
KEYS[4]  token        string: the last fencing token
KEYS[5]  gone         zset: what has ended -> how long that is remembered, ms
ARGV[1]  id           text: uuid|lease_ms|share|inbox
ARGV[2]  late         number: 1 if an acquire of this id may still arrive
ARGV[3]  at_least_ms  number: after a shorter hold, the lock stays closed for the rest; negative: that rest
ARGV[4]  terms        text: settings of the session, see lib/terms

returns {1, again}                                  released
returns {4, again, position, left_ms, now_us, hold}  left the queue;   hold = {id, cools, permits, deadline_ms, since_ms, note} of one that holds, if any
returns {0, again, why}                             not held: 0 absent, 1 another holder, 2 forced away
]]
local holds, queue, timeouts, token, gone = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local id, late, at_least_ms, terms = ARGV[1], ARGV[2], ARGV[3], ARGV[4]

-- The usual case: it is the only entry (beside owner and token), nobody waits, and no acquire may still arrive. Redis
-- refuses DEL on a replica, as it should, but not for lack of memory.
if late == '0' and at_least_ms == '0' and redis.call('EXISTS', queue) == 0
  and redis.call('HLEN', holds) == 3 and redis.call('HEXISTS', holds, id) == 1 then
  redis.call('DEL', holds)
  return '1 0'
end

at_least_ms = tonumber(at_least_ms)

--#include terms
--#include clock
--#include token
--#include mutex
--#include queue
--#include settle
--#include release

return release()
