--[[
Returns whether a key is due. If not, it registers the session for a message in the same call, so that no push is missed.
Its keys are those of lib/queue_keys.

ARGV[1]  listener  text: uuid|inbox

returns {0}          a key is due
returns {check_ms}   when to look again
]]
local listener = ARGV[1]

--#include seen
--#include watch

local TRIM_INTERVAL_MS = 5

redis.call('ZREM', idle_key, listener) -- has the effect of `allow_writes`
local has_more_to_trim = trim_seen()
local check_ms = has_more_to_trim and TRIM_INTERVAL_MS or LOOK_INTERVAL_MS
local first_due = not is_paused() and redis.call('ZRANGE', due_key, '0', '0', 'WITHSCORES')[2]
if first_due and not is_watched(ms_until(first_due)) then
  check_ms = math.min(check_ms, ms_until(first_due))
end
if check_ms <= 0 then return { 0 } end

local expired = redis.call('ZRANGE', idle_key, '-inf', now_text, 'BYSCORE', 'LIMIT', '0', MOST_TRIMMED)
if expired[1] then
  redis.call('ZREM', idle_key, unpack(expired))
end
redis.call('ZADD', idle_key, text(idle_score(check_ms)), listener)
redis.call('PEXPIRE', idle_key, LISTEN_MS)
return { check_ms }
