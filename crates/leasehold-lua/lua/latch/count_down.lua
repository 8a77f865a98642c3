--[[
Counts down by one for an id. Each id counts once in a generation, however often the call is sent. At zero the latch
opens, and the waiting sessions are notified.

KEYS[1]  latch    hash: the latch
KEYS[2]  ids      zset: the call that armed it, and the ids that have counted
KEYS[3]  waiters  zset: uuid|inbox -> until when that session listens, ms
ARGV[1]  meant    text: the generation that this call is meant for
ARGV[2]  id       text: the id that counts
ARGV[3]  arrival  text: names this call and its copies, if the caller asks who has opened the latch; else empty

returns {1, left, again}   counted, now or before, or it was open already; left: how many counts were missing after it
returns {0, generation}    not counted: another generation is armed
returns {2, generation}    not counted: it was reset
returns {3}                not counted: it is not armed
With an `arrival`, each reply ends with the outcomes of the last generations.
]]
local latch, ids, waiters = KEYS[1], KEYS[2], KEYS[3]
local meant, id, arrival = ARGV[1], ARGV[2], ARGV[3]

--#include clock
--#include latch
--#include notify_latch

local function reply(fields)
  if arrival ~= '' then fields[#fields + 1] = outcomes() end
  return fields
end

-- A write that usually changes nothing. It makes a replica answer READONLY, and after it Redis refuses no write of this
-- script for lack of memory. It also limits the size of the zset.
redis.call('ZREMRANGEBYRANK', ids, '0', '-1000001')
read_latch()
local now_is = state()
if now_is == UNARMED then return reply({ 3 }) end
if now_is == RESET then return reply({ 2, text(generation) }) end
if text(generation) ~= meant then return reply({ 0, text(generation) }) end

local answer = 0
local counted_as = tonumber(redis.call('ZSCORE', ids, id) or 0)
if counted_as > generation then
  answer = count - (counted_as - generation)
elseif left > 0 then
  -- Writes the id first, because without it a repeated call would count again (I6, I15). If the second write fails, the
  -- first is undone.
  redis.call('ZADD', ids, text(generation + count - left + 1), id)
  local refused = end_in(expires_ms, 'left', text(left - 1))
  if refused then
    redis.pcall('HSET', latch, 'left', text(left))
    redis.call('ZREM', ids, id)
    return refused
  end
  left = left - 1
  answer = left
  if arrival ~= '' then record_outcome(arrival) end
  -- The call that armed it has swept for the first count.
  if left < count - 1 then sweep() end
end
return reply({ 1, answer, left == 0 and notify_latch('1') or 0 })
