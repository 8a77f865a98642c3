-- Fencing tokens. Needs: clock; locals token, terms.
-- I5: a token is larger than the last one, and larger than any that this client has seen (`floor`). It is at least the
-- server's time in microseconds, so tokens grow even if the key was lost. A floor more than a day ahead of the clock is
-- ignored, because all later tokens would have to exceed it.
-- Usually one SET … GET is enough. The second SET runs only if the last token is that new, or the clock was set back.
local fence_ms, floor = string.match(terms, '^(%d+) (%d+)')
floor = tonumber(floor)

-- A hold that passes from task to task (share p) also gets the 63 numbers below its token. Other holds must not skip
-- numbers: the tokens of a busy lock would run ahead of the clock, and fall back if the key is lost.
local function mint(id)
  local step = string.find(id, '^[^|]*|%d+|p|') and 64 or 1
  local fresh, minted = now_us, now_text
  if floor + step > fresh and floor <= now_us + 86400000000 then
    fresh = floor + step
    minted = text(fresh)
  end
  local last = redis.call('SET', token, minted, 'PX', fence_ms, 'GET')
  if not last then return minted end
  local number = tonumber(last)
  if not number then
    redis.call('SET', token, last)
    error('WRONGTYPE the fencing token key holds something else')
  end
  if number + step > fresh then
    minted = text(number + step)
    redis.call('SET', token, minted, 'PX', fence_ms)
  end
  return minted
end
