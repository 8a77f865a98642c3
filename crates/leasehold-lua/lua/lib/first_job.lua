-- Removes the first job of a key. A `job` is false if Redis has lost it.
--#include clock
--#include queue_format
--#include schedule
--#include backlog

local function reset_attempts(key, entry)
  if entry.error ~= '' then
    redis.call('ZREM', failed_key, field_of(key, entry.head))
  end
  entry.state = 'ready'
  entry.attempts = '0'
  entry.crashes = '0'
  entry.error = ''
  entry.retry_at = '0'
end

-- The caller has to write the entry afterwards, usually with `move_on`.
local function remove_first(key, entry, totals, job)
  redis.call('HDEL', jobs_key, field_of(key, entry.head))
  reset_attempts(key, entry)
  add(entry, 'head', 1)
  local size = job and size_of(key, job) or 0
  -- The last job takes the bytes of lost ones with it.
  if entry.head == entry.tail then
    size = entry.bytes + 0
  end
  add(entry, 'bytes', -size)
  add(totals, 'bytes', -size)
  add(totals, 'jobs', -1)
end

-- I17: an empty queue leaves nothing behind.
local function write_totals(totals)
  if totals.jobs == '0' and totals.dead_jobs == '0' then
    redis.call('HDEL', entries_key, TOTALS_FIELD)
  else
    redis.call('HSET', entries_key, TOTALS_FIELD, totals_text(totals))
  end
end

-- Reads the job that has just become first, and updates the age of its key.
local function promote_next(key, entry)
  local job = read_job(key, entry.head)
  if job then
    redis.call('ZADD', oldest_key, job.pushed, key)
  end
  return job
end

-- I27: after a removal, puts the key behind those that are due, or deletes it if it has no more jobs.
local function move_on(key, entry, totals)
  if entry.head ~= entry.tail then
    promote_next(key, entry)
    write_entry(key, entry, totals)
    make_due(key)
    return
  end
  redis.call('HDEL', entries_key, key)
  write_totals(totals)
  redis.call('ZREM', oldest_key, key)
  redis.call('ZREM', due_key, key)
end
