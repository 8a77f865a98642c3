-- Lists the holds of a lock that several can hold.
--#include clock
--#include shares

local function inspect(lock, most, used, limit)
  local ends_ms = tonumber(redis.call('ZRANGE', lock.holds, -1, -1, 'WITHSCORES')[2] or 0)
  local waiting = redis.call('ZCARD', lock.queue)
  local reply = { lock.unswept, now_text, used, limit, waiting, text(ends_ms > now_ms and ends_ms or 0) }
  local found = first_to_end(lock, most)
  for i = 1, #found, 2 do
    if string.find(found[i], '|', 1, true) then -- the other members are not holds
      reply[#reply + 1] = lock:describe(found[i], found[i + 1])
    end
  end
  return reply
end
