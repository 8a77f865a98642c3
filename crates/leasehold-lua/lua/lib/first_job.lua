-- What can happen to the first job of a key: it is removed, or fails. A `job` is false if Redis has lost it.
--#include clock
--#include queue_keys
--#include backlog
--#include seen

local MOST_SKIPPED, MOST_SKIPPED_BYTES = 128, 1000000

local function reset_attempts(key, entry)
  if entry[ERROR] ~= '' then redis.call('ZREM', failed_key, field_of(key, entry[HEAD])) end
  entry[STATE], entry[ATTEMPTS], entry[CRASHES], entry[ERROR], entry[RETRY_AT] = 'ready', '0', '0', '', '0'
end

-- The caller has to write the entry afterwards, usually with `move_on`.
local function remove_first(key, entry, totals, job)
  redis.call('HDEL', jobs_key, field_of(key, entry[HEAD]))
  reset_attempts(key, entry)
  add(entry, HEAD, 1)
  -- The last job takes the bytes of lost ones with it.
  local size = entry[HEAD] == entry[TAIL] and entry[BYTES] + 0 or job and size_of(key, job) or 0
  add(entry, BYTES, -size)
  add(totals, ALL_BYTES, -size)
  add(totals, ALL_JOBS, -1)
end

-- Removes a job that has not succeeded, so that its id can be pushed again. The id may belong to a later job by now.
local function discard_first(key, entry, totals, job)
  local member = job and job[ID_UNTIL] ~= '' and id_member(key, job[ID])
  if member and (redis.call('ZSCORE', seen_key, member) or 0) + 0 == job[ID_UNTIL] + 0 then
    redis.call('ZREM', seen_key, member)
  end
  remove_first(key, entry, totals, job)
end

-- I17: an empty queue leaves nothing behind.
local function write_totals(totals)
  if totals[ALL_JOBS] == '0' and totals[DEAD_JOBS] == '0' then return redis.call('HDEL', entries_key, '') end
  redis.call('HSET', entries_key, '', cmsgpack.pack(totals))
end

-- Reads the job that has just become first, and updates the age of its key.
local function promote_next(key, entry)
  local job = read_job(key, entry[HEAD])
  if job then redis.call('ZADD', oldest_key, job[PUSHED], key) end
  return job
end

-- I27: after a removal, puts the key behind those that are due, or deletes it if it has no more jobs.
local function move_on(key, entry, totals)
  if entry[HEAD] ~= entry[TAIL] then
    promote_next(key, entry)
    write_entry(key, entry, totals)
    return schedule(key, now_text)
  end
  redis.call('HDEL', entries_key, key)
  write_totals(totals)
  redis.call('ZREM', oldest_key, key)
  redis.call('ZREM', due_key, key)
end

-- Removes a bounded number of first jobs that are cleared or lost (I18). Returns how many were lost.
local function skip_jobs(key, entry, totals)
  local lost, bytes_before = 0, entry[BYTES]
  for _ = 1, MOST_SKIPPED do
    local job = read_job(key, entry[HEAD])
    if job and not is_cleared(entry) then break end
    if not job then lost = lost + 1 end
    discard_first(key, entry, totals, job)
    if entry[HEAD] == entry[TAIL] or bytes_before - entry[BYTES] >= MOST_SKIPPED_BYTES then break end
  end
  move_on(key, entry, totals)
  return lost
end

local function record_error(key, entry, error_text)
  entry[ERROR] = error_text
  redis.call('ZADD', failed_key, 'NX', now_text, field_of(key, entry[HEAD]))
end

-- Makes the job a dead letter if the dead letters then have at most `dead_bytes`, and otherwise blocks its key. Returns
-- whether it is a dead letter.
local function fail_for_good(key, entry, totals, job, error_text, dead_bytes)
  record_error(key, entry, error_text)
  if not job or totals[DEAD_BYTES] + size_of(key, job) + #error_text > dead_bytes then
    entry[STATE] = 'blocked'
    write_entry(key, entry, totals)
    redis.call('ZREM', due_key, key)
    return false
  end
  local field = field_of(key, entry[HEAD])
  job[DEAD_ATTEMPTS], job[DEAD_CRASHES], job[DEAD_ERROR] = entry[ATTEMPTS], entry[CRASHES], error_text
  entry[ERROR] = '' -- so that the job stays in `:failed`
  discard_first(key, entry, totals, job)
  redis.call('HSET', jobs_key, field, cmsgpack.pack(job))
  add(totals, DEAD_JOBS, 1)
  add(totals, DEAD_BYTES, size_of(key, job) + #error_text)
  move_on(key, entry, totals)
  return true
end
