-- Notifies the sessions that wait for a latch. Needs: clock, latch; local waiters.
-- `waiters` is a zset: uuid|inbox -> until when that session listens, ms. Each session gets one message, at most a
-- hundred in one call (I18). Returns 1 if there are more: the client repeats the call at once. A session that gets no
-- message asks within a second (I11). Errors are ignored, because the change that this call is for has been made.
local LAST_NOTIFIED = '99' -- a rank

local function notify_latch(what)
  local found = redis.pcall('ZRANGE', waiters, '0', LAST_NOTIFIED, 'WITHSCORES')
  if found.err or #found == 0 then return 0 end
  local news = ' 4 ' .. text(generation) .. ' ' .. what
  for i = 1, #found, 2 do
    local uuid, inbox = string.match(found[i], '^([^|]*)|(.*)$')
    if inbox and tonumber(found[i + 1]) > now_ms then redis.pcall('PUBLISH', inbox, uuid .. news) end
  end
  local removed = redis.pcall('ZREMRANGEBYRANK', waiters, '0', LAST_NOTIFIED)
  if type(removed) == 'table' or removed <= tonumber(LAST_NOTIFIED) then return 0 end
  return redis.pcall('EXISTS', waiters) == 1 and 1 or 0
end
