-- Ends an acquisition: a hold is released, a waiter leaves the queue. Scripts handle their usual case before they
-- include this.
-- Needs: clock, token, queue, a kind, settle; locals id, late, at_least_ms.
local function release()
  -- A write that usually changes nothing. It makes a replica answer READONLY instead of a false "not held", and after
  -- it Redis refuses no write of this script for lack of memory. It also limits the size of the zset.
  redis.call('ZREMRANGEBYRANK', gone, '0', '-10001')
  read_hold()
  local reply
  if cools(id) then
    reply = { 1, 0 }
  elseif holds_id(id) then
    drop_entry(id, at_least_ms)
    reply = { 1, 0 }
  else
    local position = redis.call('ZRANK', queue, id)
    if position then
      leave(id)
      reply = { 4, 0, position, hold_left(), now_text, who_holds(id) }
    else
      reply = { 0, 0, why_not_held(id) }
    end
  end
  if late == '1' then mark(id) end
  -- I7: the hold has ended by now. An error in granting the next one (because its token key has a wrong type, say) must
  -- not hide that.
  local function hand_on()
    reply[2] = settle({})
  end
  pcall(hand_on)
  return reply
end
