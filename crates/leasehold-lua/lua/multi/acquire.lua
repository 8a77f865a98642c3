--[[
Acquires several objects at once: all of them, if each has room and no waiters or can be re-entered, or none (I16).

KEYS[1…]   keys      for each element, those that its kind takes in `acquire`
ARGV[1]    terms     text: settings of the session, see lib/terms
ARGV[2…]   elements  six an element: kind, id, owner, note, lease_ms, limit (as in semaphore/acquire, else 0)

returns {TAKEN, now_us, token, left_ms, limit, …}   all are held, now or since an earlier copy of this call
returns {BUSY, which, left_ms, again}               that element is held or waited for
returns {TORN, which}                               an earlier copy of this call took all, but that element has ended
returns {CANCELLED, which}                          that element was cancelled before this call arrived
returns {NEVER_FITS, which}                         that element's weight is over its limit
returns {TOO_MANY_ENTRIES, which}                   that element's owner has too many entries
A call with any other reply than the first has acquired nothing. An earlier copy of it may have.
]]
local keys = KEYS
local terms, elements = ARGV[1], ARGV

--#include codes
--#include clock
--#include token

local FIRST_WORD, WORDS_PER_ELEMENT, KEYS_PER_MUTEX = 2, 6, 5

-- The usual case: all are mutexes or fair locks that nobody holds or waits for.
local function are_free_mutexes()
  for at = FIRST_WORD, #elements, WORDS_PER_ELEMENT do
    local kind = elements[at]
    if kind ~= 'mutex' and kind ~= 'fair' then return false end
  end
  local in_use, count = {}, 0
  for at = 1, #keys, KEYS_PER_MUTEX do
    local holds, queue = keys[at], keys[at + 1]
    in_use[count + 1], in_use[count + 2], count = holds, queue, count + 2
  end
  return count > 0 and redis.call('EXISTS', unpack(in_use)) == 0
end

-- Returns nil if one of them may have been cancelled.
local function take_free_mutexes()
  local members, next_key = {}, 1
  for at = FIRST_WORD, #elements, WORDS_PER_ELEMENT do
    local _, id, owner, note, lease = unpack(elements, at, at + WORDS_PER_ELEMENT - 1)
    local holds, _, gone, token = unpack(keys, next_key, next_key + KEYS_PER_MUTEX - 1)
    if redis.call('ZSCORE', gone, id) then return nil end
    members[#members + 1] = { id = id, owner = owner, note = note, lease_ms = lease + 0, holds = holds, token = token }
    next_key = next_key + KEYS_PER_MUTEX
  end
  local floor, fence_ms = string.match(terms, '^(%d+) (%d+)')
  floor = floor + 0
  -- I16: `mint` can fail, so all tokens come before the first hold.
  for _, member in ipairs(members) do member.minted = mint(member.token, member.id, floor, fence_ms) end
  local reply = { TAKEN, now_text }
  for _, member in ipairs(members) do
    local ends = text(now_ms + member.lease_ms)
    local entry = ends .. '|' .. since_text .. '|' .. member.note
    redis.call('HSET', member.holds, member.id, entry, 'owner', member.owner, 'token', member.minted)
    redis.call('PEXPIREAT', member.holds, ends)
    reply[#reply + 1], reply[#reply + 2], reply[#reply + 3] = member.minted, member.lease_ms, 0
  end
  return reply
end

local all_taken = are_free_mutexes() and take_free_mutexes()
if all_taken then return all_taken end

--#include terms
--#include marks
--#include mutex
--#include rwlock
--#include semaphore

local KINDS = { mutex = Mutex, fair = Mutex, quorum = Mutex, rwlock = RwLock, semaphore = Semaphore }

local parts, next_key = {}, 1
terms = read_terms(terms)
for at = FIRST_WORD, #elements, WORDS_PER_ELEMENT do
  local name, id, owner, note, lease_ms, limit = unpack(elements, at, at + WORDS_PER_ELEMENT - 1)
  local kind = KINDS[name]
  local lock = kind.open(terms, unpack(keys, next_key, next_key + kind.key_count - 1))
  next_key = next_key + kind.key_count
  parts[#parts + 1] = {
    which = #parts, lock = lock, id = id, owner = owner, note = note, lease_ms = tonumber(lease_ms), limit = tonumber(limit),
  }
end

-- The refusal if this element cannot be acquired, or nil. Every key that may have a wrong type is read here or by
-- `mint`: an error after the first element was acquired would leave a part (I16).
local function refusal_of(part)
  local lock, id, which = part.lock, part.id, part.which
  if is_gone(lock, id) or lock:cools(id) then return { CANCELLED, which } end
  lock:prepare(part.limit, id)
  if lock:may_reenter(id, part.owner) then
    part.enters_again = true
    return lock:is_crowded(part.owner) and { TOO_MANY_ENTRIES, which } or nil
  end
  local room = lock:fits(id)
  if room < 0 then return { NEVER_FITS, which } end
  if room == 0 or lock.unswept == 1 or redis.call('EXISTS', lock.queue) == 1 then
    return { BUSY, which, math.max(1, lock:hold_left()), lock.unswept }
  end
  return nil
end

-- If an earlier copy of this call acquired them and one has ended since, the others are of no use.
local has_some, missing, refusal = false, nil, nil
for _, part in ipairs(parts) do
  part.lock:read_hold()
  if part.lock:holds_id(part.id) then
    has_some = true
  else
    missing = missing or part.which
    refusal = refusal or refusal_of(part)
  end
end
if has_some and missing then return { TORN, missing } end
if refusal then return refusal end

for _, part in ipairs(parts) do
  if not (has_some or part.enters_again) then part.minted = part.lock:token_for(part.id) end
end

local reply = { TAKEN, now_text }
for _, part in ipairs(parts) do
  local lock, id = part.lock, part.id
  if part.minted then
    lock:take(id, part.owner, part.note, part.lease_ms, part.minted)
  elseif part.enters_again then
    lock:reenter(id, part.owner, part.note, part.lease_ms)
  end
  reply[#reply + 1], reply[#reply + 2] = lock:token_of(id), lock:left_of(id)
  reply[#reply + 1] = lock:prepare(part.limit, id)
end
return reply
