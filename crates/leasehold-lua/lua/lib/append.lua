-- Adds a job to the end of its key. Every push runs this, so it reads only the words that it changes; lib/backlog reads all.
--#include clock
--#include schedule

local KEY_FULL = 2
local BACKLOG_FULL = 3
local KEY_FAILING = 5
local FAILING_ATTEMPTS = 5

-- A failing key frees no room soon, so the last tenth of the backlog is reserved for the others.
local function is_failing(key)
  --#include backlog
  local entry = read_entry(key)
  return entry and (entry.state == 'blocked' or entry.attempts + 0 >= FAILING_ATTEMPTS)
end

-- Returns a refusal, or nil. The entry is written last, so a script that fails halfway has added no job.
local function append(key, id, id_until, more, payload, most_bytes)
  --#include queue_format
  local found = redis.call('HMGET', entries_key, key, TOTALS_FIELD)
  local is_new_key = not found[1]
  local jobs, all_bytes, dead_letters, next_number, more_totals = string.match(found[2] or EMPTY_TOTALS, TOTALS_FOR_PUSH)
  local state, head, number, bytes, rest
  if is_new_key then
    state = 'ready'
    head = next_number + 0 > now_us and next_number or now_text
    number = head
    bytes = 0
    rest = NOTHING_CLEARED .. NO_CLAIM .. NEVER_FAILED
  else
    state, head, number, bytes, rest = string.match(found[1], ENTRY_START)
  end

  local size = #key + #id + #payload + JOB_OVERHEAD_BYTES
  bytes = bytes + size
  all_bytes = all_bytes + size
  if bytes > most_bytes / 10 then return KEY_FULL end
  if all_bytes > most_bytes then return BACKLOG_FULL end
  if all_bytes * 10 > most_bytes * 9 and is_failing(key) then return KEY_FAILING end

  local job = now_text .. ' ' .. id_until .. string.format(NEW_JOB_WORDS, #id) .. more .. '\n' .. id .. payload
  redis.call('HSET', jobs_key, field_of(key, number), job)
  if is_new_key then
    make_due(key) -- I27
    redis.call('ZADD', oldest_key, now_text, key)
  end
  local tail = number + 1
  local tail_text = text(tail)
  if tail > next_number + 0 then
    next_number = tail_text
  end
  local entry = state .. ' ' .. head .. string.format(TAIL_AND_BYTES, tail_text, bytes) .. rest
  local totals = string.format(JOBS_AND_BYTES, jobs + 1, all_bytes) .. dead_letters .. next_number .. more_totals
  redis.call('HSET', entries_key, key, entry, TOTALS_FIELD, totals)
end
