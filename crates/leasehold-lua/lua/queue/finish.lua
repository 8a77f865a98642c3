--[[
Records how a claimed job has ended (I26). Its first keys are those of lib/queue_keys.

KEYS[9]   holds       hash: the hold of the key's lock
KEYS[10]  queue       zset: the waiters of that lock
ARGV[1]   key         text: the job key
ARGV[2]   fence       text: the fencing token of the claim
ARGV[3]   number      text: the job
ARGV[4]   dead_bytes  number: limit of the dead letters
ARGV[5]   outcome     text: `done`; `next`, which also claims the next job; `stopped`; `delayed`; `failed`, which also uses
                      an attempt; or `fatal`, a permanent failure
ARGV[6]   delay_ms    number: the time until the next run
ARGV[7]   error_text  text: not empty for the last three outcomes
ARGV[8]   id          text: the job's id, because a failover can give its number to another job

returns {CLAIMED, number, attempts, pushed, id, payload}   the job to run next
returns {NO_JOB}
returns {BLOCKED}, {DEAD}                                  after a permanent failure
]]
local holds = KEYS[9]
local queue = KEYS[10]
local key = ARGV[1]
local fence = ARGV[2]
local number = ARGV[3]
local dead_bytes = ARGV[4]
local outcome = ARGV[5]
local delay_ms = ARGV[6]
local error_text = ARGV[7]
local id = ARGV[8]

--#include queue_keys

-- The fast path: the first run of a job has succeeded, and the turn goes on or the key is empty. In any other case this
-- changes nothing. It takes half the time of the general path.
local function finish_quickly()
  --#include queue_format
  local found = redis.call('HMGET', entries_key, key, TOTALS_FIELD)
  local state, head, tail, bytes, rest = string.match(found[1] or '', ENTRY_START)
  local is_first_run = rest == NOTHING_CLEARED .. fence .. NEVER_FAILED
  if state ~= 'claimed' or head ~= number or not is_first_run then return nil end

  local field = field_of(key, head)
  local next_head = string.format('%.0f', head + 1)
  local job, next_job = unpack(redis.call('HMGET', jobs_key, field, field_of(key, next_head)))
  local _, id_length, id_at = string.match(job or '', PLAIN_JOB)
  local is_same_job = id_at and string.sub(job, id_at, id_at + id_length - 1) == id
  if not is_same_job then return nil end

  local jobs, all_bytes, totals_rest = string.match(found[2] or EMPTY_TOTALS, TOTALS_START)
  all_bytes = all_bytes + 0
  bytes = bytes + 0
  -- The general path keeps damaged totals from becoming negative.
  if jobs == '0' or all_bytes < bytes then return nil end

  if next_head == tail then
    local leaves_nothing = jobs == '1' and string.find(totals_rest, NO_DEAD_LETTERS)
    redis.call('HDEL', jobs_key, field) -- has the effect of `allow_writes`
    if leaves_nothing then
      redis.call('HDEL', entries_key, key, TOTALS_FIELD) -- I17
    else
      local totals = string.format(JOBS_AND_BYTES, jobs - 1, all_bytes - bytes) .. totals_rest
      redis.call('HDEL', entries_key, key)
      redis.call('HSET', entries_key, TOTALS_FIELD, totals)
    end
    redis.call('ZREM', oldest_key, key)
    redis.call('ZREM', due_key, key)
    return { NO_JOB }
  end

  local pushed, next_id_length, next_id_at = string.match(next_job or '', PLAIN_JOB)
  if outcome ~= 'next' or not pushed then return nil end
  local has_lock = redis.call('HGET', holds, 'token') == fence
  local must_yield = redis.call('EXISTS', pause_key, queue) > 0
  if must_yield or not has_lock then return nil end

  local size = #key + #job - (id_at - 1) + JOB_OVERHEAD_BYTES
  local entry = state .. ' ' .. next_head .. string.format(TAIL_AND_BYTES, tail, bytes - size) .. rest
  local totals = string.format(JOBS_AND_BYTES, jobs - 1, all_bytes - size) .. totals_rest
  redis.call('HDEL', jobs_key, field)
  redis.call('HSET', entries_key, key, entry, TOTALS_FIELD, totals)
  redis.call('ZADD', oldest_key, pushed, key)

  local payload_at = next_id_at + next_id_length
  local next_id = string.sub(next_job, next_id_at, payload_at - 1)
  local payload = string.sub(next_job, payload_at)
  return { CLAIMED, next_head, 0, pushed, next_id, payload }
end

local quick = (outcome == 'next' or outcome == 'done') and finish_quickly()
if quick then return quick end

--#include claims
--#include first_job

allow_writes()
local entry, totals = read_entry(key)
local is_first = entry and entry.head == number
if not has_claim(entry, fence) then
  -- The duplicate of a permanent failure still has to report it.
  if outcome ~= 'fatal' or not redis.call('ZSCORE', failed_key, field_of(key, number)) then return { NO_JOB } end
  if not is_first then return { DEAD } end
  return { entry.state == 'blocked' and BLOCKED or NO_JOB }
end
local job = read_job(key, entry.head)
if not is_first or (job and job.id ~= id) then return claimed(entry, job) end

if outcome == 'done' or outcome == 'next' then
  remove_first(key, entry, totals, job)
  local wants_next = outcome == 'next' and entry.head ~= entry.tail
  local goes_on = wants_next and redis.call('EXISTS', pause_key, queue) == 0 and is_holder(holds, fence)
  local next_job = goes_on and promote_next(key, entry)
  if next_job then
    entry.state = 'claimed'
    write_entry(key, entry, totals)
  else
    move_on(key, entry, totals)
  end
  return claimed(entry, next_job)
end

--#include failed_job
--#include watch

if outcome == 'failed' or outcome == 'fatal' then
  add(entry, 'attempts', 1)
end
if outcome == 'fatal' then
  local is_dead = fail_permanently(key, entry, totals, job, error_text, dead_bytes + 0)
  return { is_dead and DEAD or BLOCKED }
end
if outcome ~= 'stopped' then
  record_error(key, entry, error_text)
end
entry.state = 'ready'
entry.retry_at = text(now_us + delay_ms * 1000)
write_entry(key, entry, totals)
redis.call('ZADD', due_key, entry.retry_at, key)
wake_worker_for(entry.retry_at)
return { NO_JOB }
