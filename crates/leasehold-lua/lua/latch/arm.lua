--[[
Arms the latch with the number of counts that open it, unless it is armed. An open latch counts as armed until it is
reset or expires.

KEYS[1]  latch     hash: the latch
KEYS[2]  ids       zset: the call that armed it, and the ids that have counted
ARGV[1]  call_id   text: names this call and its copies
ARGV[2]  wanted    number: how many counts open it; with 0 it is open at once
ARGV[3]  lasts_ms  number: how long it lasts after the last count

returns {1, generation, count}   armed, by this call or an earlier copy of it
returns {0, generation, count}   it was armed
]]
local latch, ids = KEYS[1], KEYS[2]
local call_id, wanted, lasts_ms = ARGV[1], ARGV[2], ARGV[3]

--#include clock
--#include latch

-- Many latches are used only once. A new name has nothing to read or to sweep.
local is_used = redis.call('EXISTS', latch, ids) > 0
local fresh = now_text
if is_used then
  read_latch()
  local armed_as = redis.call('ZSCORE', ids, call_id)
  if armed_as or state() < RESET then
    -- A write that usually changes nothing: a replica answers READONLY instead of an old state. It does not come first,
    -- because after it Redis refuses no write at maxmemory.
    redis.call('ZREMRANGEBYRANK', ids, '0', '-1000001')
    if armed_as then return { 1, text(tonumber(armed_as)), wanted } end
    return { 0, text(generation), text(count) }
  end
  record_outcome()
  -- Larger than every earlier generation and count, even if the clock went back.
  local last = redis.call('ZRANGE', ids, '-1', '-1', 'WITHSCORES')
  generation = math.max(now_us, (generation or 0) + 1, tonumber(last[2] or 0) + 1)
  fresh = text(generation)
end

redis.call('ZADD', ids, fresh, call_id)
local refused = end_in(tonumber(lasts_ms), 'generation', fresh, 'count', wanted, 'left', wanted, 'expires_ms', lasts_ms, 'over', '0')
if refused then
  redis.call('ZREM', ids, call_id)
  return refused
end
if is_used then sweep() end
return { 1, fresh, wanted }
