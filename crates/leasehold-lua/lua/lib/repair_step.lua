-- What every step of a repair begins with. Its first keys are those of lib/queue_keys, and then it has these:
--
-- KEYS[9]  hash: the hold of the repair's lock
-- ARGV[1]  text: the fencing token of that hold
-- ARGV[2]  number: the step, counted from 1
--#include claims
--#include seen

local NOT_PAUSED = 1
local INTERRUPTED = 2
local STEP_MEMORY_MS = 3600000
local LONGEST_PAUSE_MS = '604800000'
-- I18: a step ends when it has read this much.
local STEP_BYTES = 1000000

-- Returns a refusal, or nil (I29). `:seen` has only the latest step. So it shows if a failover has lost earlier steps, or
-- if this is a late duplicate.
local function begin_step()
  if not is_paused() then return NOT_PAUSED end
  if not is_holder(KEYS[9], ARGV[1]) then return INTERRUPTED end
  local prefix = '1repair-' .. ARGV[1] .. '-'
  local previous = prefix .. text(ARGV[2] - 1)
  local current = prefix .. ARGV[2]
  local known = redis.call('ZMSCORE', seen_key, previous, current)
  if ARGV[2] ~= '1' and not known[1] and not known[2] then return INTERRUPTED end
  remember(current, STEP_MEMORY_MS)
  redis.call('ZREM', seen_key, previous)
  return nil
end

-- I29: workers would run a key out of order while only its newer jobs are back.
local function extend_pause()
  redis.call('SET', pause_key, '1', 'PX', LONGEST_PAUSE_MS)
end
