--[[
Removes an outdated entry, which strands its jobs too. The repair then sorts all jobs of that key together, and pushes no
longer overwrite any. It is a step of lib/repair_step.

ARGV[3]  floor  number: as for repair/restore
ARGV[4]  key    text: the job key

returns {jobs}   how many the entry had
]]
local floor = tonumber(ARGV[3])
local key = ARGV[4]

--#include repair_step
--#include renumber
--#include first_job

allow_writes()
local refusal = begin_step()
if refusal then return refusal end

local entry, totals = read_entry(key)
if not entry then return { 0 } end
extend_pause()
-- Consecutive numbers would keep their order, but the entry's last jobs may be newer than those above it.
if is_stored(key, entry.tail) then
  renumber(key, entry.tail, spare_number(key, entry.tail, entry))
end
local jobs = entry.tail - entry.head
add(totals, 'jobs', -jobs)
add(totals, 'bytes', -entry.bytes)
-- The key's next entry needs room for all these jobs below it.
local with_room = math.max(floor, entry.tail + 0) + redis.call('HLEN', jobs_key)
totals.next_number = text(math.max(totals.next_number + 0, with_room))
reset_attempts(key, entry)
redis.call('HSET', entries_key, TOTALS_FIELD, totals_text(totals))
redis.call('HDEL', entries_key, key)
redis.call('ZREM', oldest_key, key)
redis.call('ZREM', due_key, key)
return { text(jobs) }
