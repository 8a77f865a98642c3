-- The queue of waiters. Needs: clock, and terms to refresh waiters; locals queue, timeouts, gone.
-- `queue` is a zset: id -> ticket. `timeouts` is a hash: id -> deadline_ms|owner|note. It is
-- deadline_ms!until_ms|owner|note for a waiter that is expected until then, even if it receives no messages.
-- `#` is the last ticket.
-- Each waiter has a deadline of its own, and no other waiter changes its ticket or deadline (I12). A waiter without a
-- deadline counts as dead. Both keys live as long as the latest deadline (I17).
-- An id is uuid|lease_ms|share|inbox, so that any client's call can grant the lock to this waiter. The share is w
-- (excludes all others), p (the same, but it passes from task to task), r (reads) or a number of permits.
local function split_id(id)
  local uuid, lease, share, inbox = string.match(id, '^([^|]*)|(%d+)|(%w+)|(.*)$')
  return uuid, tonumber(lease or 0), share, inbox
end

-- Returns the deadline, owner and note of a waiter, and for how much longer it is expected.
local function waiter(id)
  local value = redis.call('HGET', timeouts, id)
  local deadline, expected, owner, note = string.match(value or '', '^(%d+)!?(%d*)|([^|]*)|(.*)$')
  return tonumber(deadline or 0), owner, note, (tonumber(expected) or 0) - now_ms
end

-- Whether this script has prolonged both keys. Once is enough: all its deadlines are the same, and the first waiter
-- that it refreshes stays until the script settles, so neither key is deleted in between.
local lives_on = false

-- The suffix that `refresh` adds to the deadline of a waiter that is expected: !until_ms.
local expecting = ''

-- Moves the deadlines of waiters. Takes three values for each: id, owner, note.
local function refresh(...)
  local deadline, written = now_ms + wait_ms, { ... }
  local begin = text(deadline) .. expecting .. '|'
  local fields = {}
  for i = 1, #written, 3 do
    fields[#fields + 1], fields[#fields + 2] = written[i], begin .. written[i + 1] .. '|' .. written[i + 2]
  end
  redis.call('HSET', timeouts, unpack(fields))
  if lives_on then return end
  if redis.call('PTTL', queue) < wait_ms then redis.call('PEXPIREAT', queue, text(deadline)) end
  if redis.call('PTTL', timeouts) < wait_ms then redis.call('PEXPIREAT', timeouts, text(deadline)) end
  lives_on = true
end

-- Joins the queue with its old ticket, or at the tail if that is 0 or in the future. A new ticket is the server's time
-- in microseconds, or one more than the last ticket if that is larger. So the order survives the loss of the hash.
local function enter(id, owner, note, ticket)
  local last = tonumber(redis.call('HGET', timeouts, '#') or 0)
  if ticket == 0 or ticket > math.max(last, now_us) then ticket = math.max(last + 1, now_us) end
  redis.call('ZADD', queue, text(ticket), id)
  redis.call('HSET', timeouts, '#', text(math.max(last, ticket)))
  refresh(id, owner, note)
  return ticket
end

local function leave(id)
  redis.call('HDEL', timeouts, id)
  return redis.call('ZREM', queue, id)
end

-- Remembers for a minute that something has ended. No copy of an earlier call takes longer than that to arrive.
-- Each mark makes the key last longer, so it also removes marks whose minute is over.
local function mark(member)
  local old = redis.call('ZRANGE', gone, '-inf', text(now_ms), 'BYSCORE', 'LIMIT', 0, 128)
  if old[1] then redis.call('ZREM', gone, unpack(old)) end
  redis.call('ZADD', gone, text(now_ms + 60000), member)
  redis.call('PEXPIRE', gone, 60000)
end

-- Sends an acquisition the message that it has ended: 2 by force, 3 it was adopted, 5 it wants more permits than the
-- limit, 6 an operator removed it from the queue. If the message is lost or refused, its next renewal or check finds
-- out.
local function tell(id, what)
  local uuid, _, _, inbox = split_id(id)
  if inbox then redis.pcall('PUBLISH', inbox, uuid .. ' ' .. what) end
end

local function is_gone(id)
  local until_ms = redis.call('ZSCORE', gone, id)
  return until_ms and tonumber(until_ms) > now_ms
end

-- Whether an exchange or an adoption may begin a hold with this id. One that waits would be granted a second time.
local function is_new(id) return not is_gone(id) and not redis.call('ZSCORE', queue, id) end
