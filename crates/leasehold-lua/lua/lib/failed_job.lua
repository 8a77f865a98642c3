-- What becomes of a first job that has not succeeded. A `job` is false if Redis has lost it.
--#include first_job
--#include queue_format
--#include seen

local MOST_SKIPPED = 128
local MOST_SKIPPED_BYTES = 1000000

-- The jobs of an entry in a later version's state are left alone.
local function has_known_state(entry)
  return entry.state == 'ready' or entry.state == 'claimed' or entry.state == 'blocked'
end

-- Removes a job that has not succeeded, so that its id can be pushed again. The id may belong to a later job by now.
local function discard_first(key, entry, totals, job)
  if job and job.id_until ~= '0' then
    local member = id_member(key, job.id)
    local remembered_until = redis.call('ZSCORE', seen_key, member) or 0
    if remembered_until + 0 == job.id_until + 0 then
      redis.call('ZREM', seen_key, member)
    end
  end
  remove_first(key, entry, totals, job)
end

-- Removes a bounded number of first jobs that are cleared or lost (I18). Returns how many were lost.
local function skip_jobs(key, entry, totals)
  local lost = 0
  local bytes_before = entry.bytes
  for _ = 1, MOST_SKIPPED do
    local job = read_job(key, entry.head)
    if job and not is_cleared(entry) then break end
    if not job then
      lost = lost + 1
    end
    discard_first(key, entry, totals, job)
    if entry.head == entry.tail or bytes_before - entry.bytes >= MOST_SKIPPED_BYTES then break end
  end
  if not is_cleared(entry) then
    entry.cleared = '0'
  end
  move_on(key, entry, totals)
  return lost
end

local function record_error(key, entry, error_text)
  entry.error = error_text
  redis.call('ZADD', failed_key, 'NX', now_text, field_of(key, entry.head))
end

-- Makes the job a dead letter if the dead letters then have at most `dead_bytes`, and otherwise blocks its key. Returns
-- whether it is a dead letter.
local function fail_permanently(key, entry, totals, job, error_text, dead_bytes)
  record_error(key, entry, error_text)
  if not job or totals.dead_bytes + size_of(key, job) + #error_text > dead_bytes then
    entry.state = 'blocked'
    write_entry(key, entry, totals)
    redis.call('ZREM', due_key, key)
    return false
  end
  local field = field_of(key, entry.head)
  local words = string.format(DEAD_LETTER_WORDS, entry.attempts, entry.crashes, #job.id, #error_text)
  local dead_letter = job.pushed .. words .. job.more .. '\n' .. job.id .. error_text .. job.payload
  entry.error = '' -- so that the job stays in `:failed`
  discard_first(key, entry, totals, job)
  redis.call('HSET', jobs_key, field, dead_letter)
  add(totals, 'dead_jobs', 1)
  add(totals, 'dead_bytes', size_of(key, job) + #error_text)
  move_on(key, entry, totals)
  return true
end
