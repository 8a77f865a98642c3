-- The state of a countdown latch. Needs: clock; locals latch, ids.
-- A generation begins when the latch is armed. Its number is larger than all earlier scores in `ids`.
-- `latch` is a hash:
--   generation  the number of the current generation
--   count       how many counts open the latch
--   left        how many of them are still missing
--   expires_ms  how long the latch lasts after the last count
--   over        1 after a reset, else 0. The hash expires a minute after the reset
--   past        the outcomes of generations, as `outcomes` returns them. It is written only by a call to arm that
--               replaces a generation, and by an arrival that opens one. It can have gaps
-- `ids` is a zset: id of a call or job -> score. The call that armed the latch has the score `generation`, and the n-th
-- id that counted has `generation` + n. So a repeated call gets the same reply as the first (I6), and ids of earlier
-- generations don't count in this one (I15).
local KEPT_MS = 60000 -- all copies of a call arrive within this time
local MOST_SWEPT = '8'
local MOST_OUTCOMES = 32
local WAITS, OPEN, RESET, UNARMED = 0, 1, 2, 3

local generation, count, left, expires_ms, over, past

local function read_latch()
  local found = redis.call('HMGET', latch, 'generation', 'count', 'left', 'expires_ms', 'over', 'past')
  generation, count, left = tonumber(found[1]), tonumber(found[2]), tonumber(found[3])
  expires_ms, over, past = tonumber(found[4]), found[5] == '1', found[6] or ''
  if generation and count and left and expires_ms then return end
  if redis.call('EXISTS', latch) == 1 then error('WRONGTYPE the latch key holds something else') end
  generation = nil
end

-- I15: if Redis has lost `ids`, a repeated call could count twice and open the latch too early. So the latch is then
-- reported as not armed.
local function state()
  if not generation then return UNARMED end
  if over then return RESET end
  if left == 0 then return OPEN end
  return redis.call('EXISTS', ids) == 1 and WAITS or UNARMED
end

-- How the last generations have ended, the newest first: `<generation>=1<opener>;` if it opened, even if it was reset
-- afterwards, and `<generation>=2;` if it was reset before it opened. The opener is the call of the arrival that opened
-- it, or empty.
local function outcomes(opener)
  if not generation or not (over or left == 0) then return past end
  local head = text(generation) .. '='
  if string.sub(past, 1, #head) == head then return past end
  local all = head .. (left == 0 and '1' or '2') .. (opener or '') .. ';' .. past
  return string.match(all, '^' .. string.rep('[^;]*;', MOST_OUTCOMES)) or all
end

-- Stores the outcome of the current generation. A very short expiry may just have deleted the hash, which must not come
-- back without one (I17).
local function record_outcome(opener)
  local all = outcomes(opener)
  if all ~= past and redis.call('EXISTS', latch) == 1 then redis.call('HSET', latch, 'past', all) end
  past = all
end

-- Sets the expiry of both keys, and writes these fields of the latch in between. So a user who may not set an expiry
-- creates no latch. If Redis refuses a command, returns its error, so that the caller can undo what it has written: no
-- key may stay forever (I17).
local function end_in(ms, ...)
  local ends = text(now_ms + ms)
  local reply = redis.pcall('PEXPIREAT', ids, ms < KEPT_MS and text(now_ms + KEPT_MS) or ends)
  if ... and type(reply) ~= 'table' then reply = redis.pcall('HSET', latch, ...) end
  if type(reply) ~= 'table' then reply = redis.pcall('PEXPIREAT', latch, ends) end
  return type(reply) == 'table' and reply or nil
end

-- Removes ids of earlier generations, at most MOST_SWEPT in each call (I18), once no copy of their calls can arrive any
-- more. Ignores errors, because the caller has already made its change.
local function sweep()
  local before = math.min(generation, now_us - KEPT_MS * 1000)
  local old = #redis.pcall('ZRANGE', ids, '-inf', text(before - 1), 'BYSCORE', 'LIMIT', '0', MOST_SWEPT)
  if old > 0 then redis.pcall('ZREMRANGEBYRANK', ids, '0', old - 1) end
end
