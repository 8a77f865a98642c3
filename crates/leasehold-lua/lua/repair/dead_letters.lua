--[[
Lists dead letters in `:failed`, and moves them out of the way of their keys' jobs. It is a step of lib/repair_step.

ARGV[3…]  words  text: their fields in `:jobs`

returns {done}   how many of them it has handled
]]
local words = ARGV

--#include repair_step
--#include renumber

allow_writes()
local refusal = begin_step()
if refusal then return refusal end

local done = 0
local bytes = 0
while words[3 + done] and bytes < STEP_BYTES do
  local number, key = string.match(words[3 + done], NUMBER_AND_KEY)
  local job = read_job(key, number)
  if job and job.error ~= '' then
    local entry = read_entry(key)
    if entry and number + 0 >= entry.head + 0 then
      move_dead_letter(key, number, job, entry)
    else
      redis.call('ZADD', failed_key, 'NX', job.pushed, field_of(key, number))
    end
    bytes = bytes + #job.payload
  end
  done = done + 1
end
return { done }
