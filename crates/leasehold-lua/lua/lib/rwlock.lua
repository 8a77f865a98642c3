-- The kind of a read-write lock.
-- The member ~w has the deadline of the last writer. Until then all holds belong to one owner (I13). ~w sorts behind
-- the ids, so when expired members are removed in steps, the writer goes first. Otherwise a writer could come back to
-- life without ~w if the clock is set back.
--#include codes
--#include clock
--#include ids
--#include token
--#include shares
local RwLock = setmetatable({ key_count = 6, idle_ms = 0, unlisted = '~w' }, Shares)
RwLock.__index = RwLock

function RwLock.open(terms, holds, queue, gone, token, timeouts, notes)
  return setmetatable({
    terms = terms, holds = holds, queue = queue, gone = gone, token = token, timeouts = timeouts, notes = notes,
  }, RwLock)
end

function RwLock.weight_of() return 1 end
function RwLock.forget() end

local function writes(id) return share_of(id) == 'w' end

local function count_live(lock) return redis.call('ZCOUNT', lock.holds, '(' .. text(now_ms), '+inf') end

function RwLock.raised(lock, id, deadline)
  if writes(id) and score(lock, '~w') < deadline then redis.call('ZADD', lock.holds, text(deadline), '~w') end
end

-- The writers and their cool-downs as {member, deadline}, the last to end first. There are few, because all holds
-- beside a writer belong to its owner.
local MOST_BESIDE = 1000
local function writers(lock)
  local now = '(' .. text(now_ms)
  local found = redis.call('ZRANGE', lock.holds, '+inf', now, 'BYSCORE', 'REV', 'LIMIT', 0, MOST_BESIDE, 'WITHSCORES')
  local all = {}
  for i = 1, #found, 2 do
    if writes(found[i]) then all[#all + 1] = { found[i], tonumber(found[i + 1]) } end
  end
  return all
end

-- A writer's cool-down keeps others out even while its owner still reads. A new cool-down replaces the one before, so
-- that they do not pile up.
function RwLock.cools_beside(_, id) return writes(id) end
function RwLock.cool(lock, id, cool_until)
  for _, writer in ipairs(writes(id) and writers(lock) or {}) do
    local member, deadline = unpack(writer)
    if string.sub(member, 1, 1) == '-' then
      redis.call('ZREM', lock.holds, member)
      redis.call('HDEL', lock.notes, member)
      cool_until = math.max(cool_until, deadline)
    end
  end
  return cool_until
end

-- Lowers ~w to the deadline of the last remaining writer.
function RwLock.ended(lock, id)
  if not writes(id) then return end
  local last = writers(lock)[1]
  if last then
    redis.call('ZADD', lock.holds, text(last[2]), '~w')
  else
    redis.call('ZREM', lock.holds, '~w')
  end
end

-- A writer does not wait for readers of its own owner.
function RwLock.fits(lock, id, owner)
  if not writes(id) then return score(lock, '~w') <= now_ms and 1 or 0 end
  local others = count_live(lock)
  if others > 0 and owner then
    local mates = #entries_of(lock, owner)
    others = mates < MOST_ENTRIES and others - mates or others
  end
  return others == 0 and 1 or 0
end

-- A reader gets the token of the last writer, because what it reads is at least that new.
local function last_token(lock)
  local last = redis.call('GET', lock.token) or '0'
  if not tonumber(last) then error('WRONGTYPE the fencing token key holds something else') end
  return last
end
local function new_token(lock, id) return mint(lock.token, id, lock.terms.floor, lock.terms.fence_ms) end
function RwLock.token_for(lock, id) return writes(id) and new_token(lock, id) or last_token(lock) end
function RwLock.token_of(lock, id)
  local _, minted = note_of(lock, id)
  if minted == '0' then minted = last_token(lock) end
  if minted == '0' and writes(id) then minted = new_token(lock, id) end
  return minted
end

-- If there are no holds, the notes are left over from a lost key, and nothing else would remove them. DEL runs only if
-- there are some: see `set_up` in lib/semaphore.
function RwLock.take(lock, id, owner, note, ms, minted)
  local stale = redis.call('EXISTS', lock.holds) == 0 and redis.pcall('HLEN', lock.notes)
  if type(stale) == 'number' and stale > 0 then redis.call('DEL', lock.notes) end
  add(lock, id, now_ms, minted, owner, note, now_ms + ms)
end

-- The token of the first of these holds that writes, if any.
local function token_of_writer(lock, mates)
  for _, mate in ipairs(mates) do
    if writes(mate) then return lock:token_of(mate) end
  end
  return nil
end

-- Re-entry overtakes the queue. An owner that holds may always read too, because no other owner writes. It may write if
-- all holds are its own. That is so if it writes already or cools down from writing. All expired holds have to be
-- removed before.
function RwLock.may_reenter(lock, id, owner)
  local mates = entries_of(lock, owner)
  if #mates == 0 or lock.unswept == 1 then return false end
  return not writes(id) or score(lock, '~w') > now_ms or count_live(lock) == #mates
end
function RwLock.is_crowded(lock, owner) return #entries_of(lock, owner) >= MOST_ENTRIES end
function RwLock.reenter(lock, id, owner, note, ms)
  if lock:is_crowded(owner) then return false end
  lock:take(id, owner, note, ms, token_of_writer(lock, entries_of(lock, owner)) or lock:token_for(id))
  return true
end

-- Prefers a hold of the waiter's own session (the inbox in the id), so that a caller learns that it has waited for itself.
local MAX_SEARCHED = 64
function RwLock.who_holds(lock, waiting)
  local inbox = inbox_of(waiting)
  for _, member in ipairs(redis.call('ZRANGEBYSCORE', lock.holds, '(' .. since_text, '+inf', 'LIMIT', '0', MAX_SEARCHED)) do
    if inbox_of(member) == inbox then return lock:describe(member, score(lock, member)) end
  end
  return long_standing_hold(lock)
end

-- Those that hold or cool down, or whose owner holds.
function RwLock.unusual(lock, ids, owners)
  local found, lists = held(lock, ids), {}
  for i, owner in ipairs(owners) do lists[i] = '=' .. owner end
  local known = redis.call('HMGET', lock.notes, unpack(lists))
  for i, id in ipairs(ids) do found[id] = found[id] or known[i] end
  return found
end

function RwLock.prepare(lock)
  last_token(lock)
  redis.call('HLEN', lock.notes)
  return 0
end
