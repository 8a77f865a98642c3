--[[
Returns the clock and the record of a job. If the tick that the caller waits for has come, it is recorded as due, so that
it runs even if the caller ends before it gets the mutex.

KEYS[1]  record     hash: see lib/job
ARGV[1]  awaited    number: the tick that the caller waits for, ms; 0 to change nothing
ARGV[2]  following  number: the tick after that

returns {now_ms, version, due, next, tick, attempts, outcome, began, ended}
]]
local record = KEYS[1]
local awaited, following = ARGV[1], ARGV[2]

--#include clock
--#include job

local fields = read_record(record)
if awaited == '0' then return fields end

local due, upcoming = fields[3], awaited
if tonumber(due) > now_ms then due = '0' end -- the clock was set back
if tonumber(awaited) <= now_ms then
  upcoming = following
  if tonumber(awaited) > tonumber(due) then due = awaited end
end
if due ~= fields[3] or upcoming ~= fields[4] then
  store_record(record, tonumber(upcoming), 'due', due, 'next', upcoming)
  fields[3], fields[4] = due, upcoming
end
return fields
