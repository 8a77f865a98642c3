-- Lists the holds of a lock that several can hold.
--#include clock
--#include page
--#include shares

local function inspect(lock, most, last_deadline, last, used, limit)
  local ends_ms = last_deadline_of(lock)
  local waiting = redis.call('ZCARD', lock.queue)
  local reply = { lock.unswept, now_text, used, limit, waiting, text(ends_ms > now_ms and ends_ms or 0) }
  -- One more, because one member may be no hold. All live holds come after a cursor that has expired.
  local continues = last and tonumber(last_deadline) > now_ms
  local found = continues and page_after(lock.holds, last_deadline, last, most + 1) or first_to_end(lock, most + 1)
  local full_length = #reply + most
  for i = 1, #found, 2 do
    if #reply == full_length then break end
    if found[i] ~= lock.unlisted then reply[#reply + 1] = lock:describe(found[i], found[i + 1]) end
  end
  local live = redis.call('ZCOUNT', lock.holds, '(' .. text(now_ms), '+inf')
  reply[#reply + 1] = lock:holds_id(lock.unlisted) and live - 1 or live
  return reply
end
