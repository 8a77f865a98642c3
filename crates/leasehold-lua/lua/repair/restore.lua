--[[
Puts stranded jobs in front of their keys' first jobs. It is a step of lib/repair_step.

ARGV[3]   floor    number: a new entry begins no lower, so that all stranded jobs fit below it
ARGV[4]   consent  number: RUNNING or UNBLOCKS if that is no obstacle for the first key, or else 0
ARGV[5…]  words    text: the jobs' fields, each key's newest first. With the number 0, it only skips a key's lost first jobs

returns {done, lost, obstacle}   how many fields it has handled, how many lost jobs it has skipped, and what stops the next
]]
local floor = tonumber(ARGV[3])
local consent = tonumber(ARGV[4])
local words = ARGV

--#include repair_step
--#include renumber
--#include failed_job

local NO_OBSTACLE = 0
local RUNNING = 1
local UNBLOCKS = 2
-- The job can't go in front, so the entry is outdated.
local CONFLICT = 3
local OBSTACLES = { claimed = RUNNING, blocked = UNBLOCKS }

local done = 0
local lost = 0
local skipped = 0
local bytes = 0

local function new_entry(totals)
  local start = text(math.max(now_us, floor, totals.next_number + 0))
  totals.next_number = start
  return { head = start, tail = start, bytes = '0', claim = NO_CLAIM, more = '', error = '' }
end

local function remember_id(key, job)
  if not still_counts(job.id_until) then return end
  local member = id_member(key, job.id)
  if tonumber(redis.call('ZSCORE', seen_key, member) or 0) >= job.id_until + 0 then return end
  remember(member, math.ceil((job.id_until - now_us) / 1000))
  redis.call('ZADD', seen_key, job.id_until, member) -- `discard_first` needs the exact score
end

-- Returns an obstacle, or nil.
local function prepend(key, number, job, entry, totals)
  local front = text(entry.head - 1)
  local occupant = front ~= number and read_job(key, front)
  if number + 0 >= entry.tail + 0 or (occupant and occupant.error == '') then return CONFLICT end
  extend_pause()
  if occupant then
    move_dead_letter(key, front, occupant, entry)
    bytes = bytes + #occupant.payload
  end
  if front ~= number then
    renumber(key, number, front)
  end
  reset_attempts(key, entry)
  entry.head = front
  entry.cleared = '0'
  add(entry, 'bytes', size_of(key, job))
  add(totals, 'bytes', size_of(key, job))
  add(totals, 'jobs', 1)
  write_entry(key, entry, totals)
  redis.call('ZADD', oldest_key, job.pushed, key)
  redis.call('ZADD', due_key, now_text, key) -- I27
  remember_id(key, job)
  return nil
end

-- Handles the next field, or removes some lost or cleared jobs that are in its way. Returns an obstacle, or nil.
local function advance()
  local number, key = string.match(words[5 + done], NUMBER_AND_KEY)
  local entry, totals = read_entry(key)
  local job = not is_listed(entry, number) and read_job(key, number)
  local is_stranded = job and job.error == ''
  local must_skip = entry and (is_cleared(entry) or not is_stored(key, entry.head))
  if entry and (is_stranded or must_skip) then
    assert(has_known_state(entry), 'a later version of leasehold has written a key; repair the queue with that version')
    local obstacle = OBSTACLES[entry.state]
    if obstacle and (done > 0 or obstacle ~= consent) then return obstacle end
  end
  bytes = bytes + (job and #job.payload or 0)
  if must_skip then
    local head_before = entry.head
    local bytes_before = entry.bytes
    lost = lost + skip_jobs(key, entry, totals)
    skipped = skipped + entry.head - head_before
    bytes = bytes + bytes_before - entry.bytes
    return nil
  end
  local obstacle = is_stranded and prepend(key, number, job, entry or new_entry(totals), totals)
  if obstacle then return obstacle end
  done = done + 1
  return nil
end

allow_writes()
local refusal = begin_step()
if refusal then return refusal end

while words[5 + done] and bytes < STEP_BYTES and skipped < MOST_SKIPPED do
  local obstacle = advance()
  if obstacle then return { done, lost, obstacle } end
end
return { done, lost, NO_OBSTACLE }
