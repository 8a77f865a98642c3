--[[
Returns a page of the stored jobs. It is a step of lib/repair_step.

ARGV[3]  cursor  text: that of the previous page, or 0
ARGV[4]  which   text: `all`, or `unlisted` for stranded jobs and dead letters

returns a page of lib/job_scan
]]
local cursor = ARGV[3]
local which = ARGV[4]

--#include repair_step
--#include job_scan

local function is_wanted(key, number, is_dead)
  if is_dead or which == 'all' then return true end
  local _, head, tail = string.match(redis.call('HGET', entries_key, key) or '', ENTRY_START)
  return not head or number + 0 < head + 0 or number + 0 >= tail + 0
end

allow_writes()
return begin_step() or page_of_jobs(jobs_key, cursor, is_wanted)
