-- The kind of a mutex or a fair lock: one owner holds it. src/kinds.rs lists the methods of a kind.
-- `lock.holds` is a hash: `owner`, `token`, and for each acquisition of that owner id -> deadline_ms|since_ms|note. In a
-- cool-down, `cooling` is the id that was released. `lock.hold` has what was read from it.
-- I4, I6: each acquisition has an entry of its own. A repeated call finds its entry and never counts twice.
-- The key expires together with its latest entry, never before.
--#include codes
--#include clock
--#include token
local Mutex = { key_count = 5, unswept = 0 } -- `read_hold` always finishes its work in one call
Mutex.__index = Mutex

function Mutex.open(terms, holds, queue, gone, token, timeouts)
  local lock = { terms = terms, holds = holds, queue = queue, gone = gone, token = token, timeouts = timeouts }
  return setmetatable(lock, Mutex)
end

local function no_hold()
  return { entries = {}, since = {}, notes = {}, live = 0, latest = 0, expired = {}, exists = false }
end

function Mutex.read_hold(lock)
  local hold = no_hold()
  local fields = redis.call('HGETALL', lock.holds)
  for i = 1, #fields, 2 do
    local field, value = fields[i], fields[i + 1]
    hold.exists = true
    if field == 'owner' or field == 'token' or field == 'cooling' then
      hold[field] = value
    else
      local deadline, since, note = string.match(value, '^(%d+)|(%d+)|(.*)$')
      deadline = tonumber(deadline)
      hold.since[field], hold.notes[field] = tonumber(since), note
      if deadline and deadline > now_ms then
        hold.entries[field] = deadline
        hold.live = hold.live + 1
        if deadline > hold.latest then hold.latest, hold.last = deadline, field end
      elseif deadline then
        hold.expired[#hold.expired + 1] = field
      end
    end
  end
  -- A cool-down ends with the key. b6eb8b7 has stored its end only there, and left the lease's deadline in the entry.
  local cools_ms = hold.since[hold.cooling] and redis.call('PTTL', lock.holds) or 0
  if cools_ms > 0 then
    hold.entries[hold.cooling] = now_ms + cools_ms
    hold.live, hold.latest, hold.last = 1, now_ms + cools_ms, hold.cooling
  end
  -- The key may have lost its expiry (PERSIST, a restored backup). The lock is free all the same when its entries have
  -- expired, and the next change removes the key. A key without any such entry was written by others, and counts as
  -- held.
  if hold.live == 0 and #hold.expired > 0 then
    hold = no_hold()
    hold.left_over = true
  end
  lock.hold = hold
end

-- In a cool-down the entry stays, to show who held the lock last, but nobody holds it.
function Mutex.holds_id(lock, id) return lock.hold.entries[id] and not lock.hold.cooling end
function Mutex.cools(lock, id) return lock.hold.cooling == id end
function Mutex.left_of(lock, id) return lock.hold.entries[id] - now_ms end
function Mutex.token_of(lock) return lock.hold.token end

function Mutex.fits(lock) return lock.hold.exists and 0 or 1 end
function Mutex.token_for(lock, id) return mint(lock.token, id, lock.terms.floor, lock.terms.fence_ms) end

-- A key without an expiry was written by others, and counts as held for a day.
function Mutex.hold_left(lock)
  local left = redis.call('PTTL', lock.holds)
  if left == -1 then return 86400000 end
  return math.max(left, 0)
end

-- `…`: further fields to write together with the entry.
local function add_entry(lock, id, since, note, deadline, ...)
  local hold = lock.hold
  redis.call('HSET', lock.holds, id, text(deadline) .. '|' .. text(since) .. '|' .. note, ...)
  hold.entries[id], hold.since[id], hold.notes[id] = deadline, since, note
  hold.live = hold.live + 1
  if deadline > hold.latest then
    hold.latest, hold.last = deadline, id
    redis.call('PEXPIREAT', lock.holds, text(deadline))
  end
end

function Mutex.take(lock, id, owner, note, ms, minted)
  if lock.hold.left_over then redis.call('DEL', lock.holds) end
  local hold = no_hold()
  lock.hold, hold.exists, hold.owner, hold.token = hold, true, owner, minted
  add_entry(lock, id, now_ms, note, now_ms + ms, 'owner', owner, 'token', minted)
end

local function end_hold(lock)
  redis.call('DEL', lock.holds)
  lock.hold = no_hold()
end

function Mutex.describe(lock, id)
  local hold = lock.hold
  return { id, lock:cools(id) and 1 or 0, 1, text(hold.entries[id]), text(hold.since[id]), hold.notes[id] }
end

function Mutex.who_holds(lock) return lock.hold.last and lock:describe(lock.hold.last) end

-- The hold ends with its last entry. If that happens less than `at_least_ms` after the grant, the lock stays closed
-- until then: it cools down. If the clock was set back to before the grant, the time counts from now, so a cool-down is
-- never longer than `at_least_ms`.
function Mutex.drop_entry(lock, id, at_least_ms)
  local hold = lock.hold
  local cool_until = math.min(hold.since[id], now_ms) + at_least_ms
  if at_least_ms < 0 then cool_until = now_ms - at_least_ms end -- the client has worked out the rest
  if hold.live == 1 and cool_until > now_ms then
    hold.cooling, hold.live, hold.latest = id, 0, 0
    return add_entry(lock, id, hold.since[id], hold.notes[id], cool_until, 'cooling', id)
  end
  if hold.live <= 1 then
    local is_unstored = lock.terms.fence_ms == '0' and hold.token == text(unstored_us)
    if is_unstored then redis.pcall('SET', lock.token, hold.token, 'PX', BRIEF_MS) end
    return end_hold(lock)
  end
  redis.call('HDEL', lock.holds, id)
  hold.entries[id] = nil
  hold.live, hold.latest, hold.last = hold.live - 1, 0, nil
  for other, deadline in pairs(hold.entries) do
    if deadline > hold.latest then hold.latest, hold.last = deadline, other end
  end
  redis.call('PEXPIREAT', lock.holds, text(hold.latest))
end

function Mutex.end_now(lock, id) lock:drop_entry(id, 0) end

-- Removes expired entries. Otherwise they would come back to life beside later ones if the clock is set back.
local function drop_expired(lock)
  local hold = lock.hold
  if hold.left_over then return end_hold(lock) end
  if #hold.expired == 0 then return end
  redis.call('HDEL', lock.holds, unpack(hold.expired))
  hold.expired = {}
end

-- Re-entry: another acquisition of the same owner, with the same token and a deadline of its own.
function Mutex.may_reenter(lock, _, owner)
  local hold = lock.hold
  return hold.exists and hold.owner == owner and not hold.cooling and hold.live > 0
end
function Mutex.is_crowded(lock) return lock.hold.live >= MOST_ENTRIES end
function Mutex.reenter(lock, id, _, note, ms)
  if lock:is_crowded() then return false end
  drop_expired(lock)
  add_entry(lock, id, now_ms, note, now_ms + ms)
  return true
end

function Mutex.unusual(lock, ids, owners)
  local found = {}
  for i, id in ipairs(ids) do found[id] = lock:holds_id(id) or lock:cools(id) or lock:may_reenter(id, owners[i]) end
  return found
end

-- Its client now counts the hold as lost, so its expired entry is removed: it must not come back to life if the clock is
-- set back.
function Mutex.why_not_held(lock, id)
  if not lock.hold.cooling then drop_expired(lock) end
  if redis.call('ZSCORE', lock.gone, 'forced|' .. id) then return FORCED end
  return (lock.hold.exists and not lock.hold.cooling) and OTHER_HOLDER or NO_HOLD
end

-- `read_hold` and `mint` read all keys that a grant writes, and there is no limit.
function Mutex.prepare() return 0 end
