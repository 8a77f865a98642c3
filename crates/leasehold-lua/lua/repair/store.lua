--[[
Stores jobs from another node, usually under their old numbers. It is a step of lib/repair_step.
A full server refuses it.

ARGV[3…]  words  text: the field and the value of each job

returns {}
]]
local words = ARGV

--#include repair_step
--#include renumber

-- Whether a job would be overwritten by a push, or be put in front of an older one. Both can happen after a failover
-- has lost its push.
local function is_out_of_place(key, number, value, entry)
  if not entry or is_listed(entry, number) then return false end
  if number + 0 >= entry.tail + 0 then return true end
  local first_pushed = redis.call('ZSCORE', oldest_key, key)
  local pushed = string.match(value, JOB)
  return not first_pushed or pushed + 0 > first_pushed + 0
end

-- A job that can't keep its number goes far above the entry, so that the repair sorts the whole key. A duplicate of this
-- call finds it there.
local function store(field, value)
  local number, key = string.match(field, NUMBER_AND_KEY)
  local entry = read_entry(key)
  local occupant = redis.call('HGET', jobs_key, field)
  local must_move = occupant or is_out_of_place(key, number, value, entry)
  while must_move and occupant ~= value do
    number = text(number + NUMBER_GAP)
    occupant = redis.call('HGET', jobs_key, field_of(key, number))
    must_move = occupant or (entry and number - entry.tail < NUMBER_GAP / 2)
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
