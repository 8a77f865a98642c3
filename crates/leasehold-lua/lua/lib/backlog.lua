-- Reads and writes the entries, jobs and totals of a job queue as tables. Numbers stay text unless they change.
--#include clock
--#include queue_format
--#include schedule

-- After this many crashes, a job is a suspect.
local SUSPECT_CRASHES = 2

-- The sum could be negative only after Redis has lost a key.
local function add(values, name, amount)
  local sum = values[name] + amount
  values[name] = sum > 0 and text(sum) or '0'
end

-- Returns the entry, or false if the key has no jobs, and the totals. An entry's jobs have the numbers from `head` to
-- `tail` - 1. Its `attempts`, `crashes`, `retry_at` and `error` are those of the first job.
local function read_entry(key)
  local found = redis.call('HMGET', entries_key, key, TOTALS_FIELD)
  local jobs, bytes, dead_jobs, dead_bytes, next_number, more = string.match(found[2] or EMPTY_TOTALS, TOTALS)
  local totals = {
    jobs = jobs, bytes = bytes, dead_jobs = dead_jobs, dead_bytes = dead_bytes, next_number = next_number, more = more,
  }
  if not found[1] then return false, totals end
  local state, head, tail, own_bytes, cleared, claim, attempts, crashes, retry_at, own_more, error_text =
    string.match(found[1], ENTRY)
  return {
    state = state, head = head, tail = tail, bytes = own_bytes, cleared = cleared, claim = claim, attempts = attempts,
    crashes = crashes, retry_at = retry_at, more = own_more, error = error_text,
  }, totals
end

local function totals_text(totals)
  return totals.jobs .. ' ' .. totals.bytes .. ' ' .. totals.dead_jobs .. ' ' .. totals.dead_bytes .. ' '
    .. totals.next_number .. totals.more
end

local function write_entry(key, entry, totals)
  local value = entry.state .. ' ' .. entry.head .. ' ' .. entry.tail .. ' ' .. entry.bytes .. ' ' .. entry.cleared .. ' '
    .. entry.claim .. ' ' .. entry.attempts .. ' ' .. entry.crashes .. ' ' .. entry.retry_at .. entry.more .. '\n'
    .. entry.error
  redis.call('HSET', entries_key, key, value, TOTALS_FIELD, totals_text(totals))
end

-- Returns false if there is no such job. Only a dead letter has `attempts`, `crashes` and an `error` of its own.
local function read_job(key, number)
  local value = redis.call('HGET', jobs_key, field_of(key, number))
  if not value then return false end
  local pushed, id_until, attempts, crashes, id_length, error_length, more, id_at = string.match(value, JOB)
  local error_at = id_at + id_length
  local payload_at = error_at + error_length
  return {
    pushed = pushed, id_until = id_until, attempts = attempts, crashes = crashes, more = more,
    id = string.sub(value, id_at, error_at - 1),
    error = string.sub(value, error_at, payload_at - 1),
    payload = string.sub(value, payload_at),
  }
end

local function size_of(key, job)
  return #key + #job.id + #job.payload + JOB_OVERHEAD_BYTES
end

-- Whether an operator has cleared the first job, which is only waiting to be removed.
local function is_cleared(entry)
  return entry.cleared ~= '0' and entry.head + 0 < entry.cleared + 0
end
