--[[
Stores jobs from another node under their old numbers. It is a step of lib/repair_step, and a full server refuses it.

ARGV[3…]  words  text: the field and the value of each job

returns {}
]]
local words = ARGV

--#include repair_step
--#include renumber

local function store(field, value)
  local number, key = string.match(field, NUMBER_AND_KEY)
  local occupant = redis.call('HGET', jobs_key, field)
  -- A failover can give a job's number to another job. The duplicate of this call has to find the same spare number.
  while occupant and occupant ~= value do
    number = far_below(number)
    occupant = redis.call('HGET', jobs_key, field_of(key, number))
  end
  redis.call('HSET', jobs_key, field_of(key, number), value)
end

local refusal = begin_step()
if refusal then return refusal end
extend_pause()
for at = 3, #words, 2 do
  store(words[at], words[at + 1])
end
return {}
