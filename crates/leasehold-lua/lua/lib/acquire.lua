-- Acquires a lock or joins its queue. This is the general path, for any kind of lock in any state.
--#include codes
--#include clock
--#include marks
--#include waiters
--#include queue
--#include sample
--#include settle

local function taken(lock, id) return { TAKEN, lock:token_of(id), lock:left_of(id), now_text } end

-- Returns whether the queue is full, and 1 if the client should repeat the call. It first removes the absent waiters
-- at the head of the queue, and those in a sample.
local function full(lock, id, most)
  if not most or redis.call('ZCARD', lock.queue) < most then return false, 0 end
  local again = settle(lock, {})
  for _, member in ipairs(absent_in_sample(lock) or {}) do
    leave(lock, member)
    samples[lock.queue] = nil -- there may be more
  end
  local length = redis.call('ZCARD', lock.queue)
  if length == 0 and lock:fits(id) == 1 then return false, 0 end -- the caller doesn't have to wait
  return length >= most, again
end

-- `mode` is wait, try, or a number: wait only if fewer than that many are waiting. src/kinds.rs lists `lock`'s methods.
local function acquire(lock, lease_ms, mode, id, owner, note)
  lock:read_hold()
  if lock:holds_id(id) then return taken(lock, id) end
  -- This acquisition has already ended: the call is a delayed copy, or a release has overtaken it.
  if is_gone(lock, id) or lock:cools(id) then return { CANCELLED, now_text } end
  local known = redis.call('ZSCORE', lock.queue, id)

  if lock:may_reenter(id, owner) then
    local joined = lock:reenter(id, owner, note, lease_ms)
    if known then
      leave(lock, id)
      settle(lock, {})
    end
    return joined and taken(lock, id) or { TOO_MANY_ENTRIES, now_text }
  end

  if mode ~= 'try' or known then
    local ticket = known
    expect(lock, id)
    if known then
      refresh(lock, id, owner, note)
    else
      if lock:fits(id) < 0 then return { NEVER_FITS, now_text } end
      local no_room, again = full(lock, id, tonumber(mode))
      if no_room then return { QUEUE_FULL, lock:hold_left(), again, now_text } end
      ticket = enter(lock, id, owner, note, 0)
    end
    local callers = { [id] = true }
    local again = settle(lock, callers)
    if lock:holds_id(id) then return taken(lock, id) end
    if not callers[id] then return { NEVER_FITS, now_text } end
    local position = redis.call('ZRANK', lock.queue, id)
    local check_ms = math.max(1, math.min(lock.terms.check_ms, lock:hold_left()))
    return { QUEUED, position, check_ms, text(ticket), again, now_text }
  end

  -- Mode `try` neither joins the queue nor overtakes it. If a hold has expired, the waiters get the lock first.
  local again = settle(lock, {})
  local room = lock:fits(id)
  if room < 0 then return { NEVER_FITS, now_text } end
  if again == 0 and room == 1 and redis.call('EXISTS', lock.queue) == 0 then
    lock:take(id, owner, note, lease_ms, lock:token_for(id))
    return taken(lock, id)
  end
  return { BUSY, lock:hold_left(), again, now_text }
end
