--[[
Does an operator's action to a first job or a dead letter. Its keys are those of lib/queue_keys.

ARGV[1]  call    text: id of this call and its copies
ARGV[2]  action  text: `retry` or `delete` a failed job that is not running, `skip` any first job, or `release` a suspect
ARGV[3]  key     text: the job key
ARGV[4]  number  text: the job's number
ARGV[5]  id      text: the job's id, because a failover can give its number to another job

returns {1}   it is done
returns {0}   there is no such job
]]
local call = ARGV[1]
local action = ARGV[2]
local key = ARGV[3]
local number = ARGV[4]
local id = ARGV[5]

--#include append
--#include failed_job

-- A suspect that waits for a permit is due every second, so this need not wake anybody.
local function release_suspect(entry, totals)
  if entry.state == 'blocked' or entry.crashes + 0 < SUSPECT_CRASHES then return 0 end
  entry.crashes = '0'
  write_entry(key, entry, totals)
  return 1
end

-- Skipping a running job closes its claim. Its worker keeps the lock, so the next job cannot be claimed yet (I26).
local function resolve_first(entry, totals, job)
  if not has_known_state(entry) then return 0 end
  if action == 'release' then return release_suspect(entry, totals) end
  if action ~= 'skip' and (entry.error == '' or entry.state == 'claimed') then
    if action ~= 'retry' then return 0 end
    -- This changes nothing, unless Redis has lost `:due`.
    return redis.call('ZADD', due_key, 'NX', now_text, key)
  end
  if action == 'retry' then
    reset_attempts(key, entry)
  else
    discard_first(key, entry, totals, job)
  end
  move_on(key, entry, totals)
  return 1
end

local function resolve_dead_letter(job)
  if action ~= 'retry' and action ~= 'delete' then return 0 end
  local field = field_of(key, number)
  if not redis.call('ZSCORE', failed_key, field) then return 0 end
  if action == 'retry' then
    if not job then return 0 end
    append(key, job.id, '0', job.more, job.payload, math.huge)
  end
  local _, totals = read_entry(key)
  add(totals, 'dead_jobs', -1)
  if job then
    add(totals, 'dead_bytes', -size_of(key, job) - #job.error)
  end
  write_totals(totals)
  redis.call('ZREM', failed_key, field)
  redis.call('HDEL', jobs_key, field)
  return 1
end

allow_writes()
local answer = earlier_answer(call)
if answer then return { answer } end
trim_seen()
local entry, totals = read_entry(key)
local job = read_job(key, number)
if job and job.id ~= id then return remember_answer(call, 0) end
if entry and entry.head == number then
  answer = resolve_first(entry, totals, job)
else
  answer = resolve_dead_letter(job)
end
return remember_answer(call, answer)
