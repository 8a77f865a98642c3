--[[
Deletes the jobs that a key had when the caller read it. Its keys are those of lib/queue_keys.

ARGV[1]  key    text: the job key
ARGV[2]  first  number: the first of these jobs
ARGV[3]  count  number: how many there were

returns {again}   1 if some are left, which no worker will run (I18)
]]
local key = ARGV[1]
local first = tonumber(ARGV[2])
local count = tonumber(ARGV[3])

--#include failed_job

allow_writes()
local entry, totals = read_entry(key)
if not entry or not has_known_state(entry) then return { 0 } end
local head = entry.head + 0
local after_last = math.min(first + count, entry.tail + 0)
if head < first or head >= after_last then return { 0 } end
entry.cleared = text(math.max(after_last, entry.cleared + 0))
skip_jobs(key, entry, totals)
return { is_cleared(entry) and 1 or 0 }
