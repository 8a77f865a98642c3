--[[
Claims the first job of a key for the holder of its lock (I26). Its first keys are those of lib/queue_keys.

KEYS[9]  holds        hash: the hold of the key's lock
ARGV[1]  key          text: the job key
ARGV[2]  fence        text: the caller's fencing token
ARGV[3]  number       text: the job that `pick` has found first
ARGV[4]  dead_bytes   number: limit of the dead letters
ARGV[5]  lease_ms     number: lease of the lock
ARGV[6]  has_permit   number: 1 if the caller may run a suspect

returns {CLAIMED, number, attempts, pushed, id, payload}
returns {NO_JOB}
returns {SUSPECT, id}                the caller needs its session's permit; the id is empty unless the suspect is new
returns {BLOCKED, id}, {DEAD, id}    the job has crashed too often
returns {SKIPPED, lost}              the first jobs were cleared or lost, and the key is due again
]]
local holds = KEYS[9]
local key = ARGV[1]
local fence = ARGV[2]
local number = ARGV[3]
local dead_bytes = ARGV[4]
local lease_ms = ARGV[5]
local has_permit = ARGV[6]

--#include clock
--#include queue_keys

-- The fast path: the job has never run. In any other case this changes nothing. The general path costs 40 % more.
local function claim_quickly()
  --#include queue_format
  local entry = redis.call('HGET', entries_key, key)
  local head, middle, last_claim = string.match(entry or '', READY_FOR_FIRST_RUN)
  if head ~= number or last_claim == fence then return nil end
  if redis.call('HGET', holds, 'token') ~= fence then return nil end
  if redis.call('EXISTS', pause_key) == 1 then return nil end
  local job = redis.call('HGET', jobs_key, field_of(key, head))
  local pushed, id_length, id_at = string.match(job or '', PLAIN_JOB)
  if not id_at then return nil end

  redis.call('ZREM', due_key, '') -- as in `allow_writes`
  redis.call('HSET', entries_key, key, 'claimed ' .. head .. middle .. fence .. NEVER_FAILED)
  redis.call('ZADD', due_key, text(now_us + lease_ms * 1000), key)

  local payload_at = id_at + id_length
  local id = string.sub(job, id_at, payload_at - 1)
  local payload = string.sub(job, payload_at)
  return { CLAIMED, head, 0, pushed, id, payload }
end

local quick = claim_quickly()
if quick then return quick end

--#include claims

local MOST_CRASHES = 5
local CRASHED = 'its worker has crashed five times'
local SUSPECT_RECHECK_US = 1000000

allow_writes()
local entry, totals = read_entry(key)
if has_claim(entry, fence) then return claimed(entry, read_job(key, entry.head)) end
local job = read_job(key, number)
local is_first = entry and entry.head == number
-- The duplicate of a call that has counted the last crash still has to report it.
if job and job.error == CRASHED then return { DEAD, job.id } end
if job and is_first and entry.state == 'blocked' and entry.error == CRASHED then return { BLOCKED, job.id } end

if not is_first or entry.claim == fence or not is_holder(holds, fence) then return { NO_JOB } end
local has_crashed = entry.state == 'claimed'
local can_start = has_crashed or entry.state == 'ready'
if not can_start or entry.retry_at + 0 > now_us or is_paused() then return { NO_JOB } end

if has_crashed then
  add(entry, 'crashes', 1)
end
local is_gone = not job or is_cleared(entry)
if is_gone or entry.crashes + 0 >= MOST_CRASHES then
  --#include failed_job
  if is_gone then
    local lost = skip_jobs(key, entry, totals)
    return { SKIPPED, lost }
  end
  local is_dead = fail_permanently(key, entry, totals, job, CRASHED, dead_bytes + 0)
  return { is_dead and DEAD or BLOCKED, job.id }
end

if entry.crashes + 0 >= SUSPECT_CRASHES and has_permit ~= '1' then
  entry.state = 'ready'
  write_entry(key, entry, totals)
  redis.call('ZADD', due_key, text(now_us + SUSPECT_RECHECK_US), key)
  --#include seen
  local call = field_of(key, fence)
  if has_crashed and entry.crashes + 0 == SUSPECT_CRASHES then
    remember_answer(call, 1)
  end
  return { SUSPECT, earlier_answer(call) and job.id or '' }
end

entry.state = 'claimed'
entry.claim = fence
write_entry(key, entry, totals)
redis.call('ZADD', due_key, text(now_us + lease_ms * 1000), key)
return claimed(entry, job)
