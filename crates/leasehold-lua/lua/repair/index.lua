--[[
Puts a page of the entries into `:due`, `:oldest` and `:failed`. It is a step of lib/repair_step.

ARGV[3]  cursor  text: that of the previous page, or 0

returns {cursor, entries read, jobs, key…}   the jobs of the keys that `:due` lacked, and the keys whose first jobs are lost
]]
local cursor = ARGV[3]

--#include repair_step
--#include failed_job
--#include hash_scan

-- Workers postpone a key that is ready by far less.
local MOST_POSTPONED_US = 60000000

local reply = { cursor, 0, 0 }
local rescheduled = 0

-- I27
local function schedule(key, entry)
  if entry.state == 'blocked' then
    redis.call('ZREM', due_key, key)
    return
  end
  local due = math.max(entry.retry_at + 0, now_us)
  local listed = redis.call('ZSCORE', due_key, key)
  if not listed or (entry.state == 'ready' and listed - due > MOST_POSTPONED_US) then
    redis.call('ZADD', due_key, text(due), key)
    rescheduled = rescheduled + entry.tail - entry.head
  end
end

local function visit(key)
  local entry = key ~= TOTALS_FIELD and read_entry(key)
  if not entry or not has_known_state(entry) then return 0 end
  local job = promote_next(key, entry)
  if not job then
    reply[#reply + 1] = key
    return 0
  end
  if entry.error ~= '' then
    record_error(key, entry, entry.error)
  end
  schedule(key, entry)
  return #job.payload
end

allow_writes()
local refusal = begin_step()
if refusal then return refusal end
reply[1], reply[2] = scan_page(entries_key, cursor, visit)
reply[3] = text(rescheduled)
return reply
