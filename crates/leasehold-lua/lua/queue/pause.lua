--[[
Begins a pause, moves its end, or ends it. Its keys are those of lib/queue_keys.

ARGV[1]  call      text: id of this call and its copies, so that a late one does not undo a later call
ARGV[2]  pause_ms  number: its length from now; 0 ends it

returns {1}
]]
local call = ARGV[1]
local pause_ms = ARGV[2]

--#include seen

allow_writes()
if earlier_answer(call) then return { 1 } end
trim_seen()
if pause_ms == '0' then
  redis.call('DEL', pause_key)
  wake_worker()
else
  redis.call('SET', pause_key, '1', 'PX', pause_ms)
end
return remember_answer(call, 1)
