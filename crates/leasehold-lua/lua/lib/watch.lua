-- Lets one idle session watch the time when the next key is due, so that a retry does not wake all of them.
--#include clock
--#include schedule

-- Just under the usual `check_every`, which the session would shorten at random.
local LOOK_INTERVAL_MS = 999
local LISTEN_MS = 10000

local function ms_until(at)
  return math.ceil((at - now_us) / 1000)
end

-- A session stays in `:idle` for LISTEN_MS, less the time by which its next look is early.
local function idle_score(check_ms)
  local early_ms = LOOK_INTERVAL_MS - check_ms
  return now_us + (LISTEN_MS - early_ms) * 1000
end

-- Whether an idle session will look within `ms`, give or take the rounding. One whose look is overdue may be dead.
local function is_watched(ms)
  if ms >= LOOK_INTERVAL_MS then return true end
  local earliest = text(idle_score(0) + 1)
  local latest = text(idle_score(ms + 1))
  return ms > 0 and redis.call('ZRANGE', idle_key, earliest, latest, 'BYSCORE', 'LIMIT', '0', '1')[1] ~= nil
end

-- Makes sure that an idle session, if there is one, looks at the time `at`.
local function wake_worker_for(at)
  if not is_watched(ms_until(at)) then
    wake_worker()
  end
end
