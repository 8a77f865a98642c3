--[[
Ends the given generation, open or not, and notifies the sessions that wait for it. Never ends another generation, so a
repeated call does no harm.

KEYS[1]  latch    hash: the latch
KEYS[2]  ids      zset: the call that armed it, and the ids that have counted
KEYS[3]  waiters  zset: uuid|inbox -> until when that session listens, ms
ARGV[1]  meant    text: the generation to end

returns {1, again}   reset by this call
returns {2, again}   it was reset before, by another call or an earlier copy of this one
returns {0, 0}       another generation is armed, or none
]]
local latch, ids, waiters = KEYS[1], KEYS[2], KEYS[3]
local meant = ARGV[1]

--#include clock
--#include latch
--#include notify_latch

-- A write that changes nothing: see count_down.
redis.call('ZREMRANGEBYRANK', ids, '0', '-1000001')
read_latch()
local now_is = state()
if now_is == UNARMED or text(generation) ~= meant then return { 0, 0 } end
local code = 2
if now_is ~= RESET then
  code = 1
  redis.call('HSET', latch, 'over', '1')
  -- Until then it recognises late copies of calls. If this is refused, the keys keep their current expiry.
  end_in(KEPT_MS)
end
-- If it has opened, the call that opened it may not have notified all sessions yet.
return { code, notify_latch(left == 0 and '1' or '2') }
