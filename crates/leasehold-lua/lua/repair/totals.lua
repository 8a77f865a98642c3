--[[
Corrects the totals. It is a step of lib/repair_step. Without its own arguments, it leaves those of the dead letters.

ARGV[3]  old_jobs     text: the total of dead letters before the caller counted them
ARGV[4]  old_bytes    text: the total of their bytes then. If either has changed since, the caller's count is ignored
ARGV[5]  dead_jobs    text: how many the caller has counted
ARGV[6]  dead_bytes   text: their bytes
ARGV[7]  next_number  number: a number above all of theirs

returns {dead letters, their bytes}   as the totals have them now
]]
local old_jobs = ARGV[3]
local old_bytes = ARGV[4]
local dead_jobs = ARGV[5]
local dead_bytes = ARGV[6]
local next_number = ARGV[7]

--#include repair_step
--#include first_job

local MOST_RECOUNTED = 256

-- The totals share a hash with the entries, so they disagree only if single fields were lost. Producers go on, so a
-- recount has to fit into one call.
local function recount(totals)
  if redis.call('HLEN', entries_key) > MOST_RECOUNTED then return end
  totals.jobs = '0'
  totals.bytes = '0'
  local found = redis.call('HGETALL', entries_key)
  for at = 1, #found, 2 do
    if found[at] ~= TOTALS_FIELD then
      local _, head, tail, bytes = string.match(found[at + 1], ENTRY_START)
      add(totals, 'jobs', tail - head)
      add(totals, 'bytes', bytes)
    end
  end
end

allow_writes()
local refusal = begin_step()
if refusal then return refusal end

local _, totals = read_entry(TOTALS_FIELD)
local before = totals_text(totals)
recount(totals)
if totals.dead_jobs == old_jobs and totals.dead_bytes == old_bytes then
  totals.dead_jobs = dead_jobs
  totals.dead_bytes = dead_bytes
  totals.next_number = text(math.max(totals.next_number + 0, next_number + 0))
end
if totals_text(totals) ~= before then
  write_totals(totals)
end
return { totals.dead_jobs, totals.dead_bytes }
