-- The entries, jobs and totals of a job queue. Each is a list of strings that is changed in place, so elements that a later
-- version has added survive.
--#include clock
--#include queue_keys

-- An entry. Its jobs have the numbers from HEAD to TAIL - 1, and the last four elements describe the first job.
local HEAD, TAIL, BYTES, CLEARED, CLAIM, STATE, ATTEMPTS, CRASHES, ERROR, RETRY_AT = 1, 2, 3, 4, 5, 6, 7, 8, 9, 10
-- A job. The last three elements are empty unless it is a dead letter.
local PUSHED, ID, PAYLOAD, ID_UNTIL, DEAD_ATTEMPTS, DEAD_CRASHES, DEAD_ERROR = 1, 2, 3, 4, 5, 6, 7
-- The totals.
local ALL_JOBS, ALL_BYTES, DEAD_JOBS, DEAD_BYTES, NEXT_NUMBER = 1, 2, 3, 4, 5

local JOB_OVERHEAD_BYTES = 128

local function field_of(key, number) return number .. '|' .. key end
local function size_of(key, job) return #key + #job[ID] + #job[PAYLOAD] + JOB_OVERHEAD_BYTES end

-- Whether an operator has cleared the first job, which is only waiting to be removed.
local function is_cleared(entry) return entry[HEAD] + 0 < entry[CLEARED] + 0 end

-- The sum could be negative only after Redis has lost a key.
local function add(list, element, amount) list[element] = text(math.max(list[element] + amount, 0)) end

-- Returns the entry, or false if the key has no jobs, and the totals.
local function read_entry(key)
  local found = redis.call('HMGET', entries_key, key, '')
  return found[1] and cmsgpack.unpack(found[1]), found[2] and cmsgpack.unpack(found[2]) or { '0', '0', '0', '0', '0' }
end

local function read_job(key, number)
  local found = redis.call('HGET', jobs_key, field_of(key, number))
  return found and cmsgpack.unpack(found)
end

local function write_entry(key, entry, totals)
  redis.call('HSET', entries_key, key, cmsgpack.pack(entry), '', cmsgpack.pack(totals))
end

-- Wakes a worker even if `at` is in the future, so that it knows when to look again.
local function schedule(key, at)
  redis.call('ZADD', due_key, at, key)
  wake_worker()
end

-- Makes a job the last one of its key. The entry is written last, so a script that fails halfway has added no job.
local function append(key, entry, totals, job)
  local number = entry and entry[TAIL] or text(math.max(now_us, totals[NEXT_NUMBER] + 0))
  redis.call('HSET', jobs_key, field_of(key, number), cmsgpack.pack(job))
  if not entry then
    entry = { number, number, '0', '0', '', 'ready', '0', '0', '', '0' }
    schedule(key, now_text) -- I27
    redis.call('ZADD', oldest_key, now_text, key)
  end
  local size = size_of(key, job)
  add(entry, TAIL, 1)
  add(entry, BYTES, size)
  add(totals, ALL_JOBS, 1)
  add(totals, ALL_BYTES, size)
  if number + 0 >= totals[NEXT_NUMBER] + 0 then totals[NEXT_NUMBER] = entry[TAIL] end
  write_entry(key, entry, totals)
end
