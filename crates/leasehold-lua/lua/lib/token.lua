-- Fencing tokens.
-- I5: a token is larger than the last one, and larger than any that this client has seen (`floor`). It follows the
-- server's time in microseconds, so tokens grow even if the key was lost. A floor more than a day ahead of the clock is
-- ignored, because all later tokens would have to exceed it.
--#include clock

-- A hold that passes from task to task (share p) also gets the 63 numbers below its token. Other holds must not skip
-- numbers: the tokens of a busy lock would run ahead of the clock, and fall back if the key is lost.
local PASSED = 64

-- If `fence_ms` is 0, the key only has to last until the clock is PASSED past its token. This is ample.
local BRIEF_MS = '10'

-- Returns a new token, and stores it. Usually one SET … GET is enough. The second SET runs only if the last token is
-- that new, or the clock was set back.
local function mint(token, id, floor, fence_ms)
  local forgets = fence_ms == '0'
  local stored = redis.call('SET', token, now_text, 'PX', forgets and BRIEF_MS or fence_ms, 'GET')
  local last = tonumber(stored or 0)
  if not last then
    redis.call('SET', token, stored)
    error('WRONGTYPE the fencing token key holds something else')
  end
  if floor > last and floor <= now_us + 86400000000 then last = floor end
  if last + PASSED <= now_us then return now_text end
  local least = last + (string.find(id, '^[^|]*|%d+|p|') and PASSED or 1)
  if least <= now_us then return now_text end
  local ahead_ms = math.floor((least - now_us) / 1000)
  redis.call('SET', token, text(least), 'PX', forgets and text(ahead_ms + BRIEF_MS) or fence_ms)
  return text(least)
end

-- The token that a free mutex gets without a key, if `fence_ms` is 0. It is so far behind the clock that `mint` returns
-- a larger one at any later moment. Only the next such token could be the same, if the clock hasn't moved until then.
-- So a release stores it in that case.
local unstored_us = now_us - PASSED
