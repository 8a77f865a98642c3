-- How a semaphore is held. Needs: clock, queue, shares.
-- One key has everything that must agree (I14). #u is the number of permits in use, and changes only together with a
-- hold. #l is the limit in force; lib/limit can change it. =id is the number of permits of a hold that adopted others;
-- for any other hold it is part of the id.
idle_ms = 60000
function raised(_, _) end
function ended(_) end
function cools_beside(_) return false end

function weight_of(id)
  local changed = redis.call('ZSCORE', holds, '=' .. id)
  local _, _, share = split_id(id)
  return tonumber(changed or share) or 0
end

function forget(ids)
  local changed, freed = {}, 0
  for i, id in ipairs(ids) do changed[i] = '=' .. id end
  local weights = redis.call('ZMSCORE', holds, unpack(changed))
  for i, id in ipairs(ids) do
    local _, _, share = split_id(id)
    freed = freed + (tonumber(weights[i] or share) or 0)
  end
  redis.call('ZREM', holds, unpack(changed))
  redis.call('ZADD', holds, text(score('#u') - freed), '#u')
end

function cool(id, cool_until)
  redis.call('ZADD', holds, text(weight_of(id)), '=-' .. id)
  redis.call('ZREM', holds, '=' .. id)
  return cool_until
end

-- The first use sets the limit. If Redis has lost the limit, it has also lost the permits, so their notes are removed.
-- DEL runs only if there are some: even a DEL that finds nothing is a write, and after a write Redis no longer refuses
-- this script for lack of memory.
local function set_up(limit)
  if redis.call('ZSCORE', holds, '#l') then return end
  local stale = redis.pcall('HLEN', notes)
  if type(stale) == 'number' and stale > 0 then redis.call('DEL', notes) end
  redis.call('ZADD', holds, text(limit), '#l')
  lasts(now_ms + idle_ms)
end

local function fits(id)
  local limit, weight = score('#l'), weight_of(id)
  if limit == 0 then return 0 end -- lost with its key: the next acquire or check sets it again
  if weight > limit then return -1 end
  return score('#u') + weight <= limit and 1 or 0
end

local function token_for(_) return '0' end
local function token_of(_) return '0' end

local function take(id, owner, note, ms, minted)
  add(id, now_ms, minted, owner, note, now_ms + ms, text(score('#u') + weight_of(id)), '#u')
end

-- There is no re-entry: an owner that acquires twice has two permits.
local function may_reenter(_, _) return false end
local function reenter(_, _, _, _) return false end

-- The ids that a check has to look at one by one: those that hold, cool down, or want more permits than the limit.
local function unusual(ids, _)
  local found, limit = held(ids), score('#l')
  for _, id in ipairs(ids) do
    local _, _, weight = split_id(id)
    found[id] = found[id] or (tonumber(weight) or 0) > limit
  end
  return found
end
