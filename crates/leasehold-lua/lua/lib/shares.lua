-- What read-write locks and semaphores have in common: several can hold them. Needs: clock, queue; locals holds, notes,
-- gone.
-- `holds` is a zset: id -> deadline_ms, so each hold has a deadline of its own (I13). In a cool-down the member is
-- `-id`: it takes room, but nobody holds it. Members without a | are values of the kind. Scores below LOWEST are not
-- deadlines.
-- `notes` is a hash: id -> since_ms|token|owner|note, and =owner -> the ids of that owner, packed. A hold that has lost
-- its note is still held.
-- The kind defines the rest: `idle_ms` (how long the keys stay at least), `weight_of` (the permits of a hold), `forget`
-- (called when holds are removed), `raised` (called when a deadline was moved), `cools_beside` (whether a hold cools
-- down even if its owner has others), `cool` (called when a hold becomes a cool-down; returns until when) and `ended`
-- (called when a hold has ended).
local LOWEST, MOST_EXPIRED, MOST_ENTRIES = '1000000000', 256, 64
local unswept = 0
local idle_ms, weight_of, forget, raised, cools_beside, cool, ended

local function score(member) return tonumber(redis.call('ZSCORE', holds, member) or 0) end

-- Its deadline, if it has not passed.
local function holds_id(id)
  local deadline = score(id)
  return deadline > now_ms and deadline or nil
end
local function cools(id) return holds_id('-' .. id) end
local function left_of(id) return score(id) - now_ms end

local function note_of(id)
  local value = redis.call('HGET', notes, id)
  local since, minted, owner, note = string.match(value or '', '^(%d+)|(%d+)|([^|]*)|(.*)$')
  return tonumber(since or 0), minted or '0', owner, note or ''
end
local function since_of(id)
  local since = note_of(id)
  return since
end

-- The holds of an owner that have not expired.
local function entries_of(owner)
  local packed = owner and redis.call('HGET', notes, '=' .. owner)
  local live = {}
  for _, id in ipairs(packed and cmsgpack.unpack(packed) or {}) do
    if holds_id(id) then live[#live + 1] = id end
  end
  return live
end
local function keep_entries(owner, ids)
  if #ids == 0 then return redis.call('HDEL', notes, '=' .. owner) end
  redis.call('HSET', notes, '=' .. owner, cmsgpack.pack(ids))
end

-- I17: keeps both keys at least until then.
local function lasts(deadline)
  if redis.call('PTTL', holds) < deadline - now_ms then redis.call('PEXPIREAT', holds, text(deadline)) end
  if redis.call('PTTL', notes) < deadline - now_ms then redis.call('PEXPIREAT', notes, text(deadline)) end
end

-- Adds a hold. Writes the note first, so that an error because of a wrong type comes before anything is held. `…`:
-- members that change together with the hold.
local function add(id, since, minted, owner, note, deadline, ...)
  local mates = entries_of(owner)
  mates[#mates + 1] = id
  redis.call('HSET', notes, id, text(since) .. '|' .. minted .. '|' .. owner .. '|' .. note)
  keep_entries(owner, mates)
  redis.call('ZADD', holds, text(deadline), id, ...)
  lasts(math.max(deadline, now_ms + idle_ms))
  raised(id, deadline)
end

-- Moves a deadline. Never shortens a hold (I4).
local function extend(id, deadline)
  if deadline <= score(id) then return end
  redis.call('ZADD', holds, text(deadline), id)
  lasts(math.max(deadline, now_ms + idle_ms))
  raised(id, deadline)
end

-- Removes holds with their notes, and from the lists of their owners. Reads the notes first: an error after `forget`
-- would make the next call give the same permits back again.
local function remove(ids)
  local values = redis.call('HMGET', notes, unpack(ids))
  redis.call('ZREM', holds, unpack(ids))
  forget(ids)
  redis.call('HDEL', notes, unpack(ids))
  local seen = {}
  for i = 1, #ids do
    local owner = string.match(values[i] or '', '^%d+|%d+|([^|]*)|')
    if owner and not seen[owner] then
      seen[owner] = true
      keep_entries(owner, entries_of(owner))
    end
  end
end

-- Removes expired holds before anything is granted, a limited number in each call. Otherwise they would come back to
-- life beside later ones if the clock is set back.
local function read_hold()
  local ended = redis.call('ZRANGEBYSCORE', holds, LOWEST, text(now_ms), 'LIMIT', '0', MOST_EXPIRED)
  if #ended > 0 then remove(ended) end
  unswept = #ended == MOST_EXPIRED and 1 or 0
end

-- Ends a hold. If it is the last one of its owner and less than `at_least_ms` old, it cools down until then. If the
-- clock was set back to before the grant, the time counts from now, so a cool-down is never longer than `at_least_ms`.
local function drop_entry(id, at_least_ms)
  local since, minted, owner, note = note_of(id)
  local cool_until = math.min(since, now_ms) + at_least_ms
  if at_least_ms < 0 then cool_until = now_ms - at_least_ms end -- the client has worked out the rest
  if cool_until > now_ms and (cools_beside(id) or #entries_of(owner) <= 1) then
    cool_until = cool(id, cool_until)
    -- Add before removing: an empty key would lose its expiry.
    redis.call('ZADD', holds, text(cool_until), '-' .. id)
    redis.call('ZREM', holds, id)
    redis.call('HSET', notes, '-' .. id, text(since) .. '|' .. minted .. '||' .. note)
    redis.call('HDEL', notes, id)
    keep_entries(owner, entries_of(owner))
    lasts(cool_until)
  else
    remove({ id })
  end
  ended(id)
end

-- Ends a hold or its cool-down at once.
local function end_now(id) drop_entry(cools(id) and '-' .. id or id, 0) end

-- The members that end first, each followed by its deadline.
local function first_to_end(most)
  return redis.call('ZRANGEBYSCORE', holds, '(' .. text(now_ms), '+inf', 'WITHSCORES', 'LIMIT', '0', most)
end

-- Milliseconds until the first hold ends; 0 if nobody holds.
local function hold_left() return math.max(tonumber(first_to_end(1)[2] or 0) - now_ms, 0) end

-- Describes a hold to people: id, whether it cools down, permits, deadline_ms, since_ms, note.
local function describe(member, deadline)
  local cooling, id = string.match(member, '^(%-?)(.*)$')
  local since, _, _, note = note_of(member)
  return { id, #cooling, weight_of(member), text(tonumber(deadline)), text(since), note }
end

-- Describes one of the holders to a waiter that gives up. If the waiter's own session (the inbox in the id) has a hold,
-- it is that one, so that the caller learns that it has waited for itself.
local MOST_ASKED = 64
local function who_holds(waiting)
  local _, _, _, inbox = split_id(waiting)
  local found, which = first_to_end(MOST_ASKED), nil
  for i = 1, #found, 2 do
    local _, _, _, other = split_id(found[i]) -- nil for a value of the kind
    if other and (other == inbox or not which) then which = i end
  end
  return which and describe(found[which], found[which + 1])
end

-- The ids that hold or cool down.
local function held(ids)
  local members, found = {}, {}
  for i, id in ipairs(ids) do
    members[2 * i - 1], members[2 * i] = id, '-' .. id
  end
  local scores = redis.call('ZMSCORE', holds, unpack(members))
  for i, id in ipairs(ids) do found[id] = scores[2 * i - 1] or scores[2 * i] end
  return found
end

-- The reason why an id is not held: 0 absent, 1 adopted, 2 ended by force.
local function why_not_held(id)
  local marks = redis.call('ZMSCORE', gone, 'forced|' .. id, 'adopted|' .. id)
  return (marks[1] and 2) or (marks[2] and 1) or 0
end
