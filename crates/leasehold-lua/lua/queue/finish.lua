--[[
Records how a claimed job has ended (I26). Its first keys are those of lib/queue_keys.

KEYS[9]   holds       hash: the hold of the key's lock
KEYS[10]  queue       zset: the waiters of that lock
ARGV[1]   key         text: the job key
ARGV[2]   fence       text: the fencing token of the claim
ARGV[3]   number      text: the job
ARGV[4]   dead_bytes  number: limit of the dead letters
ARGV[5]   outcome     text: `done`; `next`, which also claims the next job; `stopped`; `delayed`; `failed`, which also uses
                      an attempt; or `fatal`, a last failure
ARGV[6]   delay_ms    number: the time until the next run
ARGV[7]   error_text  text: not empty for the last three outcomes
ARGV[8]   id          text: the job's id, because a failover can give its number to another job

returns {CLAIMED, number, attempts, id, payload}   the job to run next
returns {NO_JOB}
returns {BLOCKED}, {DEAD}                          after a last failure
]]
local holds, queue = KEYS[9], KEYS[10]
local key, fence, number, dead_bytes = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local outcome, delay_ms, error_text, id = ARGV[5], ARGV[6], ARGV[7], ARGV[8]

--#include claims
--#include first_job

allow_writes()
local entry, totals = read_entry(key)
local is_first = entry and entry[HEAD] == number
if not has_claim(entry, fence) then
  -- The duplicate of a last failure still has to report it.
  if outcome ~= 'fatal' or not redis.call('ZSCORE', failed_key, field_of(key, number)) then return { NO_JOB } end
  if not is_first then return { DEAD } end
  return { entry[STATE] == 'blocked' and BLOCKED or NO_JOB }
end
local job = read_job(key, entry[HEAD])
if not is_first or (job and job[ID] ~= id) then return claimed(entry, job) end

if outcome == 'done' or outcome == 'next' then
  remove_first(key, entry, totals, job)
  local goes_on = outcome == 'next' and entry[HEAD] ~= entry[TAIL]
    and redis.call('EXISTS', pause_key, queue) == 0 and is_holder(holds, fence)
  local next_job = goes_on and promote_next(key, entry)
  if next_job then
    entry[STATE] = 'claimed'
    write_entry(key, entry, totals)
  else
    move_on(key, entry, totals)
  end
  return claimed(entry, next_job)
end

if outcome == 'failed' or outcome == 'fatal' then add(entry, ATTEMPTS, 1) end
if outcome == 'fatal' then
  return { fail_for_good(key, entry, totals, job, error_text, dead_bytes + 0) and DEAD or BLOCKED }
end
if outcome ~= 'stopped' then record_error(key, entry, error_text) end
entry[STATE], entry[RETRY_AT] = 'ready', text(now_us + delay_ms * 1000)
write_entry(key, entry, totals)
schedule(key, entry[RETRY_AT])
return { NO_JOB }
