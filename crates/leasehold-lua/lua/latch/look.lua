--[[
Returns the state of the latch. If `keeps` is set, an armed or open latch also lasts as long as after a count.

KEYS[1]  latch  hash: the latch
KEYS[2]  ids    zset: the call that armed it, and the ids that have counted
ARGV[1]  keeps  text: 1 to restart the expiry, else 0

returns {0, generation, left, expires_ms, outcomes}   armed; opens after `left` more counts
returns {1, generation, 0, expires_ms, outcomes}      open
returns {2, generation, 0, 0, outcomes}               reset, and not armed since
returns {3, 0, 0, 0, outcomes}                        never armed, or expired
]]
local latch, ids = KEYS[1], KEYS[2]
local keeps = ARGV[1]

--#include clock
--#include latch

-- Removes nothing in practice. But because this is a write, a replica replies READONLY instead of an old state.
redis.call('ZREMRANGEBYRANK', ids, '0', '-1000001')
read_latch()
local now_is = state()
if now_is == RESET then return { 2, text(generation), 0, 0, outcomes() } end
if now_is == UNARMED then return { 3, 0, 0, 0, outcomes() } end
local refused = keeps == '1' and end_in(expires_ms)
return refused or { now_is, text(generation), left, expires_ms, outcomes() }
