-- Acquires a lock or joins its queue. The scripts include this after their own, faster code for a free lock.
-- Needs: terms, clock, token, queue, a kind, settle; locals id, owner, note, lease_ms, mode.
local function taken() return { 1, token_of(id), left_of(id), now_text } end

-- Returns whether the queue is full, and 1 if the client should repeat the call. Absent waiters don't count, so it first
-- removes those at the head of the queue, and those among 16 random others.
local function full()
  local most = tonumber(mode)
  if not most or redis.call('ZCARD', queue) < most then return false, 0 end
  local again = settle({})
  for _, member in ipairs(redis.call('ZRANDMEMBER', queue, 16)) do
    local deadline, _, _, expected_ms = waiter(member)
    if not is_present(member, deadline, expected_ms) then leave(member) end
  end
  local length = redis.call('ZCARD', queue)
  if length == 0 and fits(id) == 1 then return false, 0 end -- the caller doesn't have to wait
  return length >= most, again
end

local function acquire()
  read_hold()
  if holds_id(id) then return taken() end
  -- This acquisition has already ended: the call is a delayed copy, or a release has overtaken it.
  if is_gone(id) or cools(id) then return { 4, now_text } end
  local known = redis.call('ZSCORE', queue, id)

  if may_reenter(id, owner) then
    local joined = reenter(id, owner, note, lease_ms)
    if known then
      leave(id)
      settle({})
    end
    return joined and taken() or { 6, now_text }
  end

  if mode ~= 'try' or known then
    local ticket = known
    expect(id)
    if known then
      refresh(id, owner, note)
    else
      if fits(id) < 0 then return { 5, now_text } end
      local no_room, again = full()
      if no_room then return { 3, hold_left(), again, now_text } end
      ticket = enter(id, owner, note, 0)
    end
    local again = settle({ [id] = true })
    if holds_id(id) then return taken() end
    if refused[id] then return { 5, now_text } end
    local position = redis.call('ZRANK', queue, id)
    return { 0, position, math.max(1, math.min(check_ms, hold_left())), text(ticket), again, now_text }
  end

  -- Mode `try` neither joins the queue nor overtakes it. If a hold has expired, the waiters get the lock first.
  local again = settle({})
  local room = fits(id)
  if room < 0 then return { 5, now_text } end
  if again == 0 and room == 1 and redis.call('EXISTS', queue) == 0 then
    take(id, owner, note, lease_ms, token_for(id))
    return taken()
  end
  return { 2, hold_left(), again, now_text }
end
