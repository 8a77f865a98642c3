-- How a mutex or a fair lock is held: by one owner. Needs: clock, and token to grant; locals holds, gone.
-- `holds` is a hash: `owner`, `token`, and for each acquisition of that owner id -> deadline_ms|since_ms|note. In a
-- cool-down, `cooling` is the id that was released.
-- I4, I6: each acquisition has an entry of its own. A repeated call finds its entry and never counts twice.
-- The key expires together with its latest entry, never before.
local hold
local unswept = 0 -- `read_hold` always finishes its work in one call

local function no_hold()
  return { entries = {}, since = {}, notes = {}, live = 0, latest = 0, expired = {}, exists = false }
end

local function read_hold()
  hold = no_hold()
  local fields = redis.call('HGETALL', holds)
  for i = 1, #fields, 2 do
    local field, value = fields[i], fields[i + 1]
    hold.exists = true
    if field == 'owner' or field == 'token' or field == 'cooling' then
      hold[field] = value
    else
      local deadline, since, note = string.match(value, '^(%d+)|(%d+)|(.*)$')
      deadline = tonumber(deadline)
      if deadline and deadline > now_ms then
        hold.entries[field], hold.since[field], hold.notes[field] = deadline, tonumber(since), note
        hold.live = hold.live + 1
        if deadline > hold.latest then hold.latest, hold.last = deadline, field end
      elseif deadline then
        hold.expired[#hold.expired + 1] = field
      end
    end
  end
  -- The key may have lost its expiry (PERSIST, a restored backup). The lock is free all the same when its entries have
  -- expired, and the next change removes the key. A key without any such entry was written by others, and counts as
  -- held.
  if hold.live == 0 and #hold.expired > 0 then
    hold = no_hold()
    hold.left_over = true
  end
end

-- In a cool-down the entry stays, to show who held the lock last, but nobody holds it.
local function holds_id(id) return hold.entries[id] and not hold.cooling end
local function cools(id) return hold.cooling == id end
local function left_of(id) return hold.entries[id] - now_ms end
local function token_of(_) return hold.token end

local function fits(_) return hold.exists and 0 or 1 end
local function token_for(id) return mint(id) end

-- Milliseconds until the hold ends by itself. A key without an expiry was written by others, and counts as held for a
-- day.
local function hold_left()
  local left = redis.call('PTTL', holds)
  if left == -1 then return 86400000 end
  return math.max(left, 0)
end

-- `…`: further fields to write together with the entry.
local function add_entry(id, since, note, deadline, ...)
  redis.call('HSET', holds, id, text(deadline) .. '|' .. text(since) .. '|' .. note, ...)
  hold.entries[id], hold.since[id], hold.notes[id] = deadline, since, note
  hold.live = hold.live + 1
  if deadline > hold.latest then
    hold.latest, hold.last = deadline, id
    redis.call('PEXPIREAT', holds, text(deadline))
  end
end

-- Begins a hold of a lock that is free.
local function take(id, owner, note, ms, minted)
  if hold.left_over then redis.call('DEL', holds) end
  hold = no_hold()
  hold.exists, hold.owner, hold.token = true, owner, minted
  add_entry(id, now_ms, note, now_ms + ms, 'owner', owner, 'token', minted)
end

local function end_hold()
  redis.call('DEL', holds)
  hold = no_hold()
end

-- Describes a hold to people: id, whether it cools down, permits, deadline_ms, since_ms, note.
local function describe(id)
  return { id, cools(id) and 1 or 0, 1, text(hold.entries[id]), text(hold.since[id]), hold.notes[id] }
end

-- Describes the holder to a waiter that gives up.
local function who_holds(_) return hold.last and describe(hold.last) end

-- Ends one entry. The hold ends with its last entry. If that happens less than `at_least_ms` after the grant, the lock
-- stays closed until then: it cools down. If the clock was set back to before the grant, the time counts from now, so a
-- cool-down is never longer than `at_least_ms`.
local function drop_entry(id, at_least_ms)
  local cool_until = math.min(hold.since[id], now_ms) + at_least_ms
  if at_least_ms < 0 then cool_until = now_ms - at_least_ms end -- the client has worked out the rest
  if hold.live == 1 and cool_until > now_ms then
    hold.cooling, hold.live, hold.latest = id, 0, 0
    return add_entry(id, hold.since[id], hold.notes[id], cool_until, 'cooling', id)
  end
  if hold.live <= 1 then return end_hold() end
  redis.call('HDEL', holds, id)
  hold.entries[id] = nil
  hold.live, hold.latest, hold.last = hold.live - 1, 0, nil
  for other, deadline in pairs(hold.entries) do
    if deadline > hold.latest then hold.latest, hold.last = deadline, other end
  end
  redis.call('PEXPIREAT', holds, text(hold.latest))
end

-- Ends a hold or its cool-down at once.
local function end_now(id) drop_entry(id, 0) end

-- Removes expired entries. Otherwise they would come back to life beside later ones if the clock is set back.
local function drop_expired()
  if hold.left_over then return end_hold() end
  if #hold.expired == 0 then return end
  redis.call('HDEL', holds, unpack(hold.expired))
  hold.expired = {}
end

-- Re-entry: another acquisition of the same owner, with the same token and a deadline of its own.
local MOST_ENTRIES = 64
local function may_reenter(_, owner)
  return hold.exists and hold.owner == owner and not hold.cooling and hold.live > 0
end
local function reenter(id, _, note, ms)
  if hold.live >= MOST_ENTRIES then return false end
  drop_expired()
  add_entry(id, now_ms, note, now_ms + ms)
  return true
end

-- The ids that a check has to look at one by one: those that hold, cool down or can join a hold of their owner.
local function unusual(ids, owners)
  local found = {}
  for i, id in ipairs(ids) do found[id] = holds_id(id) or cools(id) or may_reenter(id, owners[i]) end
  return found
end

-- The reason why an id is not held: 0 absent, 1 another holder, 2 ended by force. Its client now counts it as lost, so
-- its expired entry is removed: it must not come back to life if the clock is set back.
local function why_not_held(id)
  if not hold.cooling then drop_expired() end
  if redis.call('ZSCORE', gone, 'forced|' .. id) then return 2 end
  return (hold.exists and not hold.cooling) and 1 or 0
end
