-- What a job queue remembers for a while: the answers to calls (I6), and the ids of jobs. A member counts until its score.
--#include clock
--#include schedule

-- No copy of a call takes longer than this to arrive.
local CALL_MEMORY_MS = 60000
-- The key outlasts its members, so that they are usually trimmed in small steps. Deleting a large zset blocks Redis.
local TRIM_TIME_MS = 10000
local MOST_TRIMMED = 256

local function id_member(key, id)
  return 'i' .. #key .. '|' .. key .. id
end

local function still_counts(score)
  return score and score + 0 > now_us
end

local longest_ms = 0
local function remember(member, ms)
  redis.call('ZADD', seen_key, text(now_us + ms * 1000), member)
  if ms <= longest_ms then return end
  longest_ms = ms
  if redis.call('PTTL', seen_key) < ms + TRIM_TIME_MS then
    redis.call('PEXPIRE', seen_key, text(ms + 2 * TRIM_TIME_MS))
  end
end

-- The answer that this call has got before, 0 or 1, if any.
local function earlier_answer(call)
  local scores = redis.call('ZMSCORE', seen_key, '0' .. call, '1' .. call)
  if still_counts(scores[1]) then return 0 end
  if still_counts(scores[2]) then return 1 end
  return nil
end

-- Returns the reply of the script.
local function remember_answer(call, answer)
  remember((answer == 1 and '1' or '0') .. call, CALL_MEMORY_MS)
  return { answer }
end

-- Removes some expired members, and returns whether more may be left (I18).
local function trim_seen()
  local count = #redis.call('ZRANGE', seen_key, '-inf', now_text, 'BYSCORE', 'LIMIT', '0', MOST_TRIMMED)
  if count > 0 then
    redis.call('ZREMRANGEBYRANK', seen_key, '0', count - 1)
  end
  return count == MOST_TRIMMED
end
