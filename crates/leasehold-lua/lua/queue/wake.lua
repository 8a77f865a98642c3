--[[
Passes a wake-up on to another idle session, if a key is still due. Its keys are those of lib/queue_keys.

returns {1}
]]

--#include schedule

allow_writes()
local due = redis.call('ZRANGE', due_key, '-inf', now_text, 'BYSCORE', 'LIMIT', '0', '1')
if due[1] and not is_paused() then
  wake_worker()
end
return { 1 }
