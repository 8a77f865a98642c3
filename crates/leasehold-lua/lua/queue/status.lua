--[[
Returns the size and the age of the backlog. Its keys are those of lib/queue_keys.

returns {jobs, bytes, keys, blocked keys, dead letters, oldest age in µs, rest of the pause in ms, slot wait in µs, damaged}
]]

--#include backlog

local SCAN_STEP = 64
local MOST_SCANNED = 1024

-- How long the next key has been due, or 0. A running key is due from time to time too, in case its worker has crashed.
local function slot_wait_us()
  if is_paused() then return 0 end
  for skipped = 0, MOST_SCANNED - 1, SCAN_STEP do
    local due = redis.call('ZRANGE', due_key, '-inf', now_text, 'BYSCORE', 'LIMIT', skipped, SCAN_STEP)
    if not due[1] then break end
    for at, found in ipairs(redis.call('HMGET', entries_key, unpack(due))) do
      local state = found and string.match(found, STATE_AND_HEAD)
      if state == 'ready' then
        local due_since = redis.call('ZSCORE', due_key, due[at])
        return text(now_us - due_since)
      end
    end
  end
  return 0
end

-- Whether the counts of the lasting keys disagree. PROTOCOL.md has the three rules.
local function is_damaged(totals, oldest_count, due_count)
  local entry_count = redis.call('HLEN', entries_key) - redis.call('HEXISTS', entries_key, TOTALS_FIELD)
  if redis.call('HLEN', jobs_key) ~= totals.jobs + totals.dead_jobs then return true end
  if oldest_count ~= entry_count then return true end
  local blocked = entry_count - due_count
  local failing = redis.call('ZCARD', failed_key) - totals.dead_jobs
  return blocked < 0 or blocked > failing or failing > entry_count
end

local _, totals = read_entry(TOTALS_FIELD)
local key_count = redis.call('ZCARD', oldest_key)
local due_count = redis.call('ZCARD', due_key)
local blocked = math.max(key_count - due_count, 0) -- I27
local pushed = redis.call('ZRANGE', oldest_key, '0', '0', 'WITHSCORES')[2] or now_us
local age_us = text(math.max(now_us - pushed, 0))
local pause_ms = math.max(redis.call('PTTL', pause_key), 0)
local damaged = is_damaged(totals, key_count, due_count) and 1 or 0
return { totals.jobs, totals.bytes, key_count, blocked, totals.dead_jobs, age_us, pause_ms, slot_wait_us(), damaged }
