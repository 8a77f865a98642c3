--[[
Puts back holds that a new master has forgotten, with their ids and tokens, until its grace ends (I30). Stale data may
show earlier holders in the way. They must have ended, or the caller would not have got the lock. Anybody who came later
wins: a session without a grace may have been granted the lock here.

KEYS[1…]  keys      for each element, those that its kind takes in `acquire`
ARGV[1]   terms     text: settings of the session, see lib/terms
ARGV[2]   ends_ms   number: the end of the grace as the caller knows it, or 0 if that has passed
ARGV[3…]  elements  ten for each: kind, id, owner, note, left_ms, limit, token, weight, since_ms, 1 if it was adopted

returns {restored_ms, {now_us, …}}   the time if it has put a hold back, or 0; then the reply of a renewal
]]
local keys = KEYS
local terms, ends_ms, elements = ARGV[1], tonumber(ARGV[2]), ARGV

--#include codes
--#include clock
--#include ids
--#include terms
--#include failure
--#include marks
--#include queue
--#include mutex
--#include rwlock
--#include semaphore
--#include adopt

local FIRST_WORD, WORDS_PER_ELEMENT = 3, 10

-- I18: at most this many live members, those that end last.
local function last_members(lock, most)
  return redis.call('ZRANGE', lock.holds, '+inf', '(' .. since_text, 'BYSCORE', 'REV', 'LIMIT', 0, most)
end

-- I5: stores the token, unless a later one was granted.
local function is_last_token(lock, minted)
  local keep_ms = lock.terms.fence_ms == '0' and BRIEF_MS or lock.terms.fence_ms
  local last = redis.call('SET', lock.token, minted, 'PX', keep_ms, 'GET') or '0'
  if last + 0 <= minted + 0 then return true end
  redis.call('SET', lock.token, last, 'PX', keep_ms)
  return false
end

-- Each kind has two more methods. `mates` returns id -> since_ms for the holds that an adoption by this one would replace.
-- `restore` adds the hold, unless a later one is in its way.
function Mutex.mates(lock, it)
  local mates = {}
  for id in pairs(lock:may_reenter(it.id, it.owner) and lock.hold.entries or {}) do mates[id] = lock.hold.since[id] end
  return mates
end

function Shares.mates(lock, it)
  local mates = {}
  for _, id in ipairs(entries_of(lock, it.owner)) do
    if writes(id) == writes(it.id) then mates[id] = note_of(lock, id) end
  end
  return mates
end

function Mutex.restore(lock, it)
  local hold = lock.hold
  if (hold.exists and tonumber(hold.token or now_us) > it.minted + 0) or not is_last_token(lock, it.minted) then return end
  if not (hold.token == it.minted and lock:may_reenter(it.id, it.owner)) then
    for earlier in pairs(hold.entries) do notify_id(earlier, WAS_ADOPTED) end
    end_hold(lock)
  end
  add_entry(lock, it.id, it.since, it.note, it.deadline, 'owner', it.owner, 'token', it.minted)
  lock.hold.exists, lock.hold.owner, lock.hold.token = true, it.owner, it.minted
end

-- A reader has the token of the last writer, or 0 if that was forgotten. Only then does the time decide.
local function is_later(member, since, minted, it)
  if writes(member) then return minted + 0 > it.minted + 0 and (it.minted ~= '0' or since > it.since) end
  return minted + 0 >= it.minted + 0 or since > it.since
end

local MOST_DISPLACED = 1000
function RwLock.restore(lock, it)
  local is_last = last_token(lock) == '0'
  if it.minted ~= '0' then is_last = is_last_token(lock, it.minted) end
  if not is_last and #entries_of(lock, it.owner, 1) == 0 then return end
  local members, earlier = lock:fits(it.id, it.owner) == 0 and last_members(lock, MOST_DISPLACED) or {}, {}
  if #members == MOST_DISPLACED then return end
  for _, member in ipairs(members) do
    local since, minted, owner = note_of(lock, member)
    if member ~= lock.unlisted and owner ~= it.owner and (writes(member) or writes(it.id)) then
      if is_later(member, since, minted, it) then return end
      earlier[#earlier + 1] = member
    end
  end
  for _, member in ipairs(earlier) do
    remove(lock, { member })
    lock:ended(member)
    notify_id(member, WAS_ADOPTED)
  end
  add(lock, it.id, it.since, it.minted, it.owner, it.note, it.deadline)
end

-- When the latest permit was granted. One that was put back has the member `=id`, and doesn't count.
local MOST_SAMPLED, latest_grants = 128, {}
local function latest_grant(lock)
  if latest_grants[lock.holds] then return latest_grants[lock.holds] end
  local members, weights, latest = last_members(lock, MOST_SAMPLED), {}, 0
  if members[1] then
    for i, member in ipairs(members) do weights[i] = '=' .. member end
    weights = redis.call('ZMSCORE', lock.holds, unpack(weights))
    for i, about in ipairs(redis.call('HMGET', lock.notes, unpack(members))) do
      local is_grant = not weights[i] and members[i] ~= lock.unlisted
      if is_grant then latest = math.max(latest, tonumber(string.match(about or '', '^%d+') or 0)) end
    end
  end
  latest_grants[lock.holds] = latest
  return latest
end

-- Nothing shows which of the earlier permits have ended, so all stay. That overstates the usage, which only delays the next
-- grant (I14).
function Semaphore.restore(lock, it)
  local limit = lock:prepare(it.limit, it.id)
  if select(2, usage(lock)) + it.weight > limit and latest_grant(lock) > it.since then return end
  add(lock, it.id, it.since, '0', it.owner, it.note, it.deadline, it.weight, '=' .. it.id, use(lock, it.weight))
end

-- An adoption has ended the owner's earlier holds, whichever of them returns first. Its mark tells those that come later.
local function heir_mark(it) return 'heir|' .. (writes(it.id) and 'w|' or '|') .. it.owner end

local function was_replaced(lock, it)
  if not is_gone(lock, heir_mark(it)) then return false end
  for _, since in pairs(lock:mates(it)) do
    if since <= it.since then return false end
  end
  return true
end

local function replace_mates(lock, it)
  mark(lock, heir_mark(it))
  for id, since in pairs(lock:mates(it)) do
    if since < it.since then
      lock:end_now(id)
      replaced(lock, { id })
    end
  end
end

local restored_ms = '0'
local function reclaim(lock, it)
  local id = it.id
  begin_writing(lock)
  lock:read_hold()
  if lock.unswept == 1 then return { FAILED, 'BUSY more holds have expired than one call removes' } end
  if not lock:holds_id(id) then
    local has_ended = is_gone(lock, id) or is_gone(lock, 'forced|' .. id) or lock:cools(id) or was_replaced(lock, it)
    if ends_ms > 0 and not has_ended then
      if now_ms >= ends_ms then return { FAILED, 'BUSY the grace has ended, unless it was prolonged' } end
      lock:restore(it)
    end
    if not lock:holds_id(id) then return { NOT_HELD, lock:why_not_held(id) } end
    restored_ms = since_text
    leave(lock, id) -- stale data may show it as a waiter
    if it.is_adopted then replace_mates(lock, it) end
  elseif not lock.hold then -- I2: the server may have lost its renewals
    extend(lock, id, it.deadline)
  elseif lock.hold.entries[id] < it.deadline then
    add_entry(lock, id, lock.hold.since[id], lock.hold.notes[id], it.deadline)
  end
  return { RENEWED, lock:left_of(id), lock.hold and lock.hold.token or (select(2, note_of(lock, id))) }
end

local KINDS = { mutex = Mutex, fair = Mutex, quorum = Mutex, rwlock = RwLock, semaphore = Semaphore }

terms = read_terms(terms)
local reply, next_key = { now_text }, 1
for at = FIRST_WORD, #elements, WORDS_PER_ELEMENT do
  local name, id, owner, note, left_ms, limit, minted, weight, since, is_adopted =
    unpack(elements, at, at + WORDS_PER_ELEMENT - 1)
  local kind = KINDS[name]
  local lock = kind.open(terms, unpack(keys, next_key, next_key + kind.key_count - 1))
  next_key = next_key + kind.key_count
  local has_run, answer = pcall(reclaim, lock, {
    id = id, owner = owner, note = note, limit = limit + 0, minted = minted, weight = weight, since = since + 0,
    deadline = now_ms + left_ms, is_adopted = is_adopted == '1',
  })
  for _, value in ipairs(has_run and answer or { FAILED, failure(answer).err }) do reply[#reply + 1] = value end
end
return { restored_ms, reply }
