-- What read-write locks and semaphores have in common: several can hold them. src/kinds.rs lists the methods of a kind.
-- `lock.holds` is a zset: id -> deadline_ms, so each hold has a deadline of its own (I13). In a cool-down the member is
-- `-id`: it takes room, but nobody holds it. Members without a | are values of the kind.
-- `lock.notes` is a hash: id -> since_ms|token|owner|note, and =owner -> the ids of that owner, packed. A hold that has
-- lost its note is still held.
-- The kind defines the rest: `idle_ms` (how long the keys stay at least), `weight_of` (the permits of a hold), `forget`
-- (called when holds are removed), `raised` (called when a deadline was moved), `cools_beside` (whether a hold cools
-- down even if its owner has others), `cool` (called when a hold becomes a cool-down; returns until when) and `ended`
-- (called when a hold has ended). `unlisted` is its one member that has a deadline, but no holder.
--#include codes
--#include clock
--#include ids
local MOST_EXPIRED = 256
local Shares = { unswept = 0, lasts_ms = 0 }
Shares.__index = Shares

local function score(lock, member) return tonumber(redis.call('ZSCORE', lock.holds, member) or 0) end

-- Returns its deadline, if that has not passed.
function Shares.holds_id(lock, id)
  local deadline = score(lock, id)
  return deadline > now_ms and deadline or nil
end
function Shares.cools(lock, id) return lock:holds_id('-' .. id) end
function Shares.left_of(lock, id) return score(lock, id) - now_ms end

-- Returns since_ms, token, owner and note. The owner is nil if the note is lost.
local function note_of(lock, id)
  local value = redis.call('HGET', lock.notes, id)
  local since, minted, owner, note = string.match(value or '', '^(%d+)|(%d+)|([^|]*)|(.*)$')
  return tonumber(since or 0), minted or '0', owner, note or ''
end

-- The ids that are listed for an owner. One that has expired stays until `read_hold` removes it.
local function list_of(lock, owner)
  local packed = owner and redis.call('HGET', lock.notes, '=' .. owner)
  return packed and cmsgpack.unpack(packed) or {}
end

-- The holds of an owner that have not expired, or the first `most` of them. I18: each takes a command, and the permits
-- of an owner have no bound.
local function entries_of(lock, owner, most)
  local live = {}
  for _, id in ipairs(list_of(lock, owner)) do
    if lock:holds_id(id) then live[#live + 1] = id end
    if #live == most then break end
  end
  return live
end

-- The list of an owner without the ids in the set `ended`.
local function list_without(lock, owner, ended)
  local mates = {}
  for _, id in ipairs(list_of(lock, owner)) do
    if not ended[id] then mates[#mates + 1] = id end
  end
  return mates
end

-- Removes the holds that have ended from the list of their owner.
local function update_entries(lock, owner, ended)
  if not owner then return end
  local mates = list_without(lock, owner, ended)
  if #mates == 0 then return redis.call('HDEL', lock.notes, '=' .. owner) end
  redis.call('HSET', lock.notes, '=' .. owner, cmsgpack.pack(mates))
end

-- I17: keeps both keys at least until then.
local function lasts(lock, deadline)
  if redis.call('PTTL', lock.holds) < deadline - now_ms then redis.call('PEXPIREAT', lock.holds, text(deadline)) end
  if redis.call('PTTL', lock.notes) < deadline - now_ms then redis.call('PEXPIREAT', lock.notes, text(deadline)) end
end

-- Adds a hold. Writes the note first, so that an error because of a wrong type comes before anything is held. `…`:
-- members that change together with the hold.
local function add(lock, id, since, minted, owner, note, deadline, ...)
  local mates = list_without(lock, owner, { [id] = true })
  mates[#mates + 1] = id
  local about = text(since) .. '|' .. minted .. '|' .. owner .. '|' .. note
  redis.call('HSET', lock.notes, id, about, '=' .. owner, cmsgpack.pack(mates))
  redis.call('ZADD', lock.holds, text(deadline), id, ...)
  -- No call removes a hold that it has added, so the keys keep what an earlier grant of this call gave them.
  local until_ms = math.max(deadline, now_ms + lock.idle_ms)
  if until_ms > lock.lasts_ms then lasts(lock, until_ms) end
  lock.lasts_ms = math.max(until_ms, lock.lasts_ms)
  lock:raised(id, deadline)
end

-- Moves a deadline. Never shortens a hold (I4).
local function extend(lock, id, deadline)
  if deadline <= score(lock, id) then return end
  redis.call('ZADD', lock.holds, text(deadline), id)
  lasts(lock, math.max(deadline, now_ms + lock.idle_ms))
  lock:raised(id, deadline)
end

-- Removes holds with their notes, and from the lists of their owners. Reads the notes first: an error after `forget`
-- would make the next call give the same permits back again.
local function remove(lock, ids)
  local values = redis.call('HMGET', lock.notes, unpack(ids))
  redis.call('ZREM', lock.holds, unpack(ids))
  lock:forget(ids)
  redis.call('HDEL', lock.notes, unpack(ids))
  local ended, seen = {}, {}
  for _, id in ipairs(ids) do ended[id] = true end
  for i = 1, #ids do
    local owner = string.match(values[i] or '', '^%d+|%d+|([^|]*)|')
    if owner and not seen[owner] then
      seen[owner] = true
      update_entries(lock, owner, ended)
    end
  end
end

-- Removes expired holds before anything is granted, a limited number in each call. Otherwise they would come back to
-- life beside later ones if the clock is set back.
function Shares.read_hold(lock)
  local ended = redis.call('ZRANGEBYSCORE', lock.holds, LEAST_DEADLINE, text(now_ms), 'LIMIT', '0', text(MOST_EXPIRED))
  if #ended > 0 then remove(lock, ended) end
  lock.unswept = #ended == MOST_EXPIRED and 1 or 0
end

-- If the hold is the last one of its owner and less than `at_least_ms` old, it cools down until then. If the clock was
-- set back to before the grant, the time counts from now, so a cool-down is never longer than `at_least_ms`.
function Shares.drop_entry(lock, id, at_least_ms)
  local since, minted, owner, note = note_of(lock, id)
  local cool_until = math.min(since, now_ms) + at_least_ms
  if at_least_ms < 0 then cool_until = now_ms - at_least_ms end -- the client has worked out the rest
  if cool_until > now_ms and (lock:cools_beside(id) or #entries_of(lock, owner, 2) <= 1) then
    cool_until = lock:cool(id, cool_until)
    -- Add before removing: an empty key would lose its expiry.
    redis.call('ZADD', lock.holds, text(cool_until), '-' .. id)
    redis.call('ZREM', lock.holds, id)
    redis.call('HSET', lock.notes, '-' .. id, text(since) .. '|' .. minted .. '||' .. note)
    redis.call('HDEL', lock.notes, id)
    update_entries(lock, owner, { [id] = true })
    lasts(lock, cool_until)
  else
    remove(lock, { id })
  end
  lock:ended(id)
end

function Shares.end_now(lock, id) lock:drop_entry(lock:cools(id) and '-' .. id or id, 0) end

-- The members that end first, each followed by its deadline.
local function first_to_end(lock, most)
  return redis.call('ZRANGEBYSCORE', lock.holds, '(' .. text(now_ms), '+inf', 'WITHSCORES', 'LIMIT', '0', most)
end

-- The deadline of the last hold. It is in the past if there is none.
local function last_deadline_of(lock)
  local found = redis.call('ZRANGE', lock.holds, -2, -1, 'WITHSCORES')
  return tonumber(found[found[#found - 1] == lock.unlisted and #found - 2 or #found] or 0)
end

function Shares.hold_left(lock) return math.max(tonumber(first_to_end(lock, 1)[2] or 0) - now_ms, 0) end

function Shares.describe(lock, member, deadline)
  local cooling, id = string.match(member, '^(%-?)(.*)$')
  local since, _, _, note = note_of(lock, member)
  return { id, #cooling, lock:weight_of(member), text(tonumber(deadline)), text(since), note }
end

-- Returns a sample of the live members (I18), without their scores, which take the server long to print.
-- New holds end first while they have the grant lease, and last once they have their full lease. So the sample skips
-- the grants. It has the next few members, which have been renewed for a while, and typical ones from the middle.
local MAX_SAMPLED, MAX_EARLIEST = 16, 4
local function sample_holds(lock)
  local count = redis.call('ZCOUNT', lock.holds, '(' .. since_text, '+inf')
  if count == 0 then return nil end
  if count > MAX_SAMPLED then
    count = math.max(MAX_SAMPLED, redis.call('ZCOUNT', lock.holds, '(' .. text(now_ms + lock.terms.grant_ms), '+inf'))
  end
  if count <= MAX_SAMPLED then return redis.call('ZRANGE', lock.holds, text(-count), '-1') end
  local members = redis.call('ZRANGE', lock.holds, text(-count), text(MAX_EARLIEST - 1 - count))
  local from = math.floor((count - MAX_SAMPLED) / 2) - count
  for i, member in ipairs(redis.call('ZRANGE', lock.holds, text(from + MAX_EARLIEST), text(from + MAX_SAMPLED - 1))) do
    members[MAX_EARLIEST + i] = member
  end
  return members
end

-- Describes the oldest hold of a sample, or its oldest cool-down if those are the majority.
local function long_standing_hold(lock)
  local members = sample_holds(lock)
  if not members then return nil end
  local active, cooling = { count = 0 }, { count = 0 }
  for i, about in ipairs(redis.call('HMGET', lock.notes, unpack(members))) do
    if members[i] ~= lock.unlisted then
      local class = string.sub(members[i], 1, 1) == '-' and cooling or active
      local since = tonumber(string.match(about or '', '^%d+') or now_ms)
      if class.count == 0 or since < class.since then class.oldest, class.since = members[i], since end
      class.count = class.count + 1
    end
  end
  local oldest = cooling.count > active.count and cooling.oldest or active.oldest
  return oldest and lock:describe(oldest, score(lock, oldest))
end

-- The ids that hold or cool down.
local function held(lock, ids)
  local members, found = {}, {}
  for i, id in ipairs(ids) do
    members[2 * i - 1], members[2 * i] = id, '-' .. id
  end
  local scores = redis.call('ZMSCORE', lock.holds, unpack(members))
  for i, id in ipairs(ids) do found[id] = scores[2 * i - 1] or scores[2 * i] end
  return found
end

function Shares.why_not_held(lock, id)
  local marks = redis.call('ZMSCORE', lock.gone, 'forced|' .. id, 'adopted|' .. id)
  return (marks[1] and FORCED) or (marks[2] and OTHER_HOLDER) or NO_HOLD
end
