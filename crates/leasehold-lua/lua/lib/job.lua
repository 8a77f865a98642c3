-- The record of a periodic job. It is a hash, and its times are milliseconds since 1970:
--   due       the latest tick that a process has seen come
--   next      the tick that the processes wait for
--   version   names the last change of the fields below
--   tick      the latest tick that was begun, or 0
--   attempts  how often it was begun
--   outcome   how it has ended, see `Outcome` in job.rs
--   began     when its last attempt began
--   ended     when that has ended, or 0
--#include clock
local RECORD_KEPT_MS, FARTHEST_TICK_MS = 30 * 86400000, 3650 * 86400000

-- A number that cannot be read counts as 0, so that a damaged record stops no job.
local function read_record(record)
  local found = redis.call('HMGET', record, 'version', 'due', 'next', 'tick', 'attempts', 'outcome', 'began', 'ended')
  local fields = { since_text, found[1] or '' }
  for i = 2, 8 do
    local digits = string.match(found[i] or '', '^%d+$')
    fields[i + 1] = digits and #digits <= 16 and digits or '0'
  end
  return fields
end

-- I17: a user who may not set an expiry fails before anything is written. The first write also makes a full server
-- accept the second, so that a completed run is recorded.
local function store_record(record, next_ms, ...)
  local lasts_ms = text(RECORD_KEPT_MS + math.max(0, math.min(next_ms - now_ms, FARTHEST_TICK_MS)))
  redis.call('PEXPIRE', record, lasts_ms)
  redis.call('HSET', record, ...)
  redis.call('PEXPIRE', record, lasts_ms)
end
