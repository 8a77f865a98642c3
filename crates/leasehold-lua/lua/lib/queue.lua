-- Changes the queue. lib/waiters describes its keys.
--#include clock
--#include ids
--#include waiters

local function waiter(lock, id) return read_waiter(redis.call('HGET', lock.timeouts, id)) end

-- A session without a subscriber may be gone, so it keeps others waiting for no longer than this.
local function brief_grant_ms(lock) return math.min(lock.terms.grant_ms, 2000) end

-- Comes before the waiters of this id's session are refreshed, and returns whether messages reach them. If not, they
-- poll, and are expected briefly. That is at least twice the time between two polls.
local function expect(lock, id)
  local heard = listening(inbox_of(id))
  local ms = math.max(lock.terms.absent_ms, heard and 0 or brief_grant_ms(lock))
  lock.expecting = ms > 0 and '!' .. text(now_ms + ms) or ''
  return heard
end

-- Moves the deadlines of waiters. Takes three values for each: id, owner, note.
local function refresh(lock, ...)
  local deadline, values = text(now_ms + lock.terms.wait_ms), { ... }
  local begin = deadline .. lock.expecting .. '|'
  local fields = {}
  for i = 1, #values, 3 do
    fields[#fields + 1], fields[#fields + 2] = values[i], begin .. values[i + 1] .. '|' .. values[i + 2]
  end
  redis.call('HSET', lock.timeouts, unpack(fields))
  -- Once in a call is enough: all its deadlines are the same, and the first waiter that it refreshes stays until the
  -- call settles, so neither key is deleted in between.
  if not lock.lives_on then keep_queue(lock, deadline) end
  lock.lives_on = true
end

-- Joins the queue with its old ticket, or at the tail if that is 0 or in the future. A new ticket is the server's time
-- in microseconds, or one more than the last ticket if that is larger. So the order survives the loss of the hash.
local function enter(lock, id, owner, note, ticket)
  local last = tonumber(redis.call('HGET', lock.timeouts, '#') or 0)
  if ticket == 0 or ticket > math.max(last, now_us) then ticket = math.max(last + 1, now_us) end
  redis.call('ZADD', lock.queue, text(ticket), id)
  redis.call('HSET', lock.timeouts, '#', text(math.max(last, ticket)))
  refresh(lock, id, owner, note)
  return ticket
end

local function leave(lock, id)
  redis.call('HDEL', lock.timeouts, id)
  local count = redis.call('ZREM', lock.queue, id)
  if count > 0 then lock.has_changed = true end
  return count
end
