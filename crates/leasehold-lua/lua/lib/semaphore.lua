-- The kind of a semaphore.
-- One key has everything that must agree (I14). #u is the number of permits in use, and changes only together with a
-- hold; it is removed with the last one. #l is the limit in force; lib/limit can change it. =id is the number of permits
-- of a hold that adopted others; for any other hold it is part of the id.
--#include codes
--#include clock
--#include ids
--#include pause
--#include shares
local Semaphore = setmetatable({ key_count = 5, idle_ms = IDLE_MS, unlisted = PAUSE }, Shares)
Semaphore.__index = Semaphore

function Semaphore.open(terms, holds, queue, gone, timeouts, notes)
  local lock = { terms = terms, holds = holds, queue = queue, gone = gone, timeouts = timeouts, notes = notes }
  return setmetatable(lock, Semaphore)
end

function Semaphore.raised() end
function Semaphore.ended() end
function Semaphore.cools_beside() return false end

-- Returns #l and #u. A call reads them only once.
local function permits(lock)
  if not lock.limit then
    local found = redis.call('ZMSCORE', lock.holds, '#l', '#u')
    lock.limit, lock.used = tonumber(found[1] or 0), tonumber(found[2] or 0)
  end
  return lock.limit, lock.used
end

-- The deadline of the pause, if there is one. #u usually rules that out without a command.
local function end_of_pause(lock)
  local _, used = permits(lock)
  return used >= PAUSE_WEIGHT and lock:holds_id(PAUSE)
end

-- Returns #l and #u without a pause.
local function usage(lock)
  local limit, used = permits(lock)
  return limit, end_of_pause(lock) and used - PAUSE_WEIGHT or used
end

-- During a pause, no holder is to blame. Otherwise the limit and the permits in use follow the hold.
function Semaphore.who_holds(lock)
  local deadline = end_of_pause(lock)
  if deadline then return { PAUSE, 0, 0, text(deadline), '0', '' } end
  local hold = long_standing_hold(lock)
  if not hold then return nil end
  return hold, permits(lock)
end

-- Adds to the permits in use, and returns the score and member to store.
local function use(lock, weight)
  local _, used = permits(lock)
  lock.used = used + weight
  return text(lock.used), '#u'
end

function Semaphore.weight_of(lock, id) return tonumber(redis.call('ZSCORE', lock.holds, '=' .. id) or share_of(id)) or 0 end

function Semaphore.forget(lock, ids)
  local changed, freed = {}, 0
  for i, id in ipairs(ids) do changed[i] = '=' .. id end
  local weights = redis.call('ZMSCORE', lock.holds, unpack(changed))
  for i, id in ipairs(ids) do freed = freed + (tonumber(weights[i] or share_of(id)) or 0) end
  local used = use(lock, -freed)
  if used == '0' then changed[#changed + 1] = '#u' end
  redis.call('ZREM', lock.holds, unpack(changed))
  if used ~= '0' then redis.call('ZADD', lock.holds, used, '#u') end
end

function Semaphore.cool(lock, id, cool_until)
  redis.call('ZADD', lock.holds, text(lock:weight_of(id)), '=-' .. id)
  redis.call('ZREM', lock.holds, '=' .. id)
  return cool_until
end

-- The first use sets the limit. If Redis has lost the limit, it has also lost the permits, so their notes are removed.
-- DEL runs only if there are some: even a DEL that finds nothing is a write, and after a write Redis no longer refuses
-- this script for lack of memory.
local function set_up(lock, limit)
  if permits(lock) > 0 then return end
  check_limit(lock, limit)
  local stale = redis.pcall('HLEN', lock.notes)
  if type(stale) == 'number' and stale > 0 then redis.call('DEL', lock.notes) end
  redis.call('ZADD', lock.holds, text(limit), '#l')
  lock.limit = limit
  lasts(lock, now_ms + lock.idle_ms)
end

local function wanted_by(id) return tonumber(share_of(id) or 0) or 0 end

function Semaphore.fits(lock, id)
  local weight, limit, used = wanted_by(id), permits(lock)
  if limit == 0 then return 0 end -- lost with its key: the next acquire or check sets it again
  if weight > limit then return -1 end
  return used + weight <= limit and 1 or 0
end

function Semaphore.token_for() return '0' end
function Semaphore.token_of() return '0' end

function Semaphore.take(lock, id, owner, note, ms, minted)
  add(lock, id, now_ms, minted, owner, note, now_ms + ms, use(lock, wanted_by(id)))
end

-- There is no re-entry: an owner that acquires twice has two permits.
function Semaphore.may_reenter() return false end

-- Those that hold or cool down, or want more permits than the limit.
function Semaphore.unusual(lock, ids)
  local found, limit = held(lock, ids), permits(lock)
  for _, id in ipairs(ids) do found[id] = found[id] or wanted_by(id) > limit end
  return found
end

-- Applies the limit of a call. It is negative if it is the number of the caller's process, for lib/limit.
local function apply_limit(lock, limit, id)
  if limit >= 0 then return set_up(lock, limit) end
  --#include limit
  follow(lock, -limit, id)
end

function Semaphore.prepare(lock, limit, id)
  redis.call('HLEN', lock.notes)
  apply_limit(lock, limit, id)
  return (permits(lock))
end
