--[[
Begins a pause (see lib/pause), moves its end, or ends it. Then grants permits to the waiters that now fit. It stores no
limit.

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[5]  notes     hash: id -> since, token, owner, note
ARGV[1]  caller    text: names this call and its copies
ARGV[2]  pause_ms  number: how long the pause lasts from now; 0 ends it
ARGV[3]  terms     text: settings of the session, see lib/terms

returns {again, refused}   refused = 1: the limit or the permits in use are too many for a pause
]]
local holds, queue, gone, timeouts, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local caller, pause_ms, terms = ARGV[1], tonumber(ARGV[2]), ARGV[3]

--#include codes
--#include clock
--#include terms
--#include marks
--#include pause
--#include limit
--#include semaphore
--#include settle

-- The pause is stored like any other hold, so it has a note.
local NOTE = '0|0|0||paused by an operator'
-- The largest difference between the clocks of TIME and PTTL.
local MAX_SKEW_MS = 1000

local lock = Semaphore.open(read_terms(terms), holds, queue, gone, timeouts, notes)
begin_writing(lock)
lock:read_hold()
if lock.unswept == 1 then return { 1, 0 } end
local paused_until = lock:holds_id(PAUSE)
local expiry = now_ms + redis.call('PTTL', holds)

-- I17: the keys outlast a pause by IDLE_MS. If that replaces their expiry, the pause keeps it in place of a token.
local function is_replaced(ends_ms, deadline) return ends_ms <= deadline + IDLE_MS + MAX_SKEW_MS end

-- A process may have stated the lowest limit during the pause, and such a limit is kept longer: see lib/limit.
local function idle_ms()
  local origin = read_origin(lock)
  for _, process in ipairs(origin.processes) do
    if process.number == origin.limit and not origin.is_set then return UNUSED_MS end
  end
  return IDLE_MS
end

local function expiry_without_pause()
  if not (paused_until and is_replaced(expiry, paused_until)) then return expiry end
  local _, replaced_ms = note_of(lock, PAUSE)
  return math.min(expiry, math.max(tonumber(replaced_ms), last_deadline_of(lock), now_ms + idle_ms()))
end

local function expire_at(ends_ms)
  if ends_ms ~= expiry then redis.call('PEXPIREAT', holds, text(ends_ms)) end
  redis.call('PEXPIREAT', notes, text(ends_ms))
end

local function pause(deadline)
  local unpaused_ms = expiry_without_pause()
  local replaced_ms = is_replaced(unpaused_ms, deadline) and unpaused_ms or 0
  redis.call('HSET', notes, PAUSE, since_text .. '|' .. text(replaced_ms) .. '||' .. NOTE)
  redis.call('ZADD', holds, text(deadline), PAUSE, use(lock, paused_until and 0 or PAUSE_WEIGHT))
  expire_at(math.max(unpaused_ms, deadline + IDLE_MS))
end

local function resume()
  local unpaused_ms = expiry_without_pause()
  remove(lock, { PAUSE })
  expire_at(unpaused_ms)
end

-- I6: a late copy must not undo a later call.
if not is_gone(lock, caller) then
  if pause_ms > 0 then
    if math.max(usage(lock)) >= PAUSE_WEIGHT then return { 0, 1 } end
    pause(now_ms + pause_ms)
  elseif paused_until then
    resume()
  end
  mark(lock, caller)
end
lock.has_changed = true
return { settle(lock, {}), 0 }
