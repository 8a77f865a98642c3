--[[
Stores jobs from another node, usually under their old numbers. It is a step of lib/repair_step.
A full server refuses it.

ARGV[3…]  words  text: the field and the value of each job

returns {}
]]
local words = ARGV

--#include repair_step
--#include renumber

-- A failover can have lost the job's push, so that another job has its number, or a push would overwrite it. It then goes
-- far above the entry, where repair/restore finds that the entry is outdated. A duplicate of this call finds it there too.
local function store(field, value)
  local number, key = string.match(field, NUMBER_AND_KEY)
  local entry = read_entry(key)
  local occupant = redis.call('HGET', jobs_key, field)
  local is_unsafe = occupant or (entry and number + 0 >= entry.tail + 0)
  while is_unsafe and occupant ~= value do
    number = text(number + NUMBER_GAP)
    occupant = redis.call('HGET', jobs_key, field_of(key, number))
    is_unsafe = occupant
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
