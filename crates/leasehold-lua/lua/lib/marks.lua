-- Remembers and announces that acquisitions have ended. `lock.gone` is a zset: what has ended -> until when that is
-- remembered, ms.
--#include clock
--#include ids

-- A write that usually changes nothing. It makes a replica answer READONLY instead of a false "not held", and after it
-- Redis refuses no write of this script for lack of memory. It also limits the number of marks.
local function begin_writing(lock) redis.call('ZREMRANGEBYRANK', lock.gone, '0', '-10001') end

-- Remembers for a minute that something has ended. No copy of an earlier call takes longer than that to arrive.
-- Each mark makes the key last longer, so it also removes marks whose minute is over.
local function mark(lock, member)
  local old = redis.call('ZRANGE', lock.gone, '-inf', text(now_ms), 'BYSCORE', 'LIMIT', 0, 128)
  if old[1] then redis.call('ZREM', lock.gone, unpack(old)) end
  redis.call('ZADD', lock.gone, text(now_ms + 60000), member)
  redis.call('PEXPIRE', lock.gone, 60000)
end

local function is_gone(lock, id)
  local until_ms = redis.call('ZSCORE', lock.gone, id)
  return until_ms and tonumber(until_ms) > now_ms
end

-- Whether an exchange or an adoption may begin a hold with this id. One that waits would be granted a second time.
local function is_new(lock, id) return not is_gone(lock, id) and not redis.call('ZSCORE', lock.queue, id) end

-- Sends an acquisition the message that it has ended. If that is lost or refused, its next renewal or check finds out.
local function notify_id(id, what)
  local uuid, _, _, inbox = split_id(id)
  if inbox then redis.pcall('PUBLISH', inbox, uuid .. ' ' .. what) end
end
