-- How a read-write lock is held. Needs: clock, token, queue, shares.
-- The member ~w has the deadline of the last writer. Until then all holds belong to one owner (I13). ~w sorts behind
-- the ids, so when expired members are removed in steps, the writer goes first. Otherwise a writer could come back to
-- life without ~w if the clock is set back.
idle_ms = 0
function weight_of(_) return 1 end
function forget(_) end

local function writes(id)
  local _, _, share = split_id(id)
  return share == 'w'
end

local function live() return redis.call('ZCOUNT', holds, '(' .. text(now_ms), '+inf') end

function raised(id, deadline)
  if writes(id) and score('~w') < deadline then redis.call('ZADD', holds, text(deadline), '~w') end
end

-- The writers and their cool-downs as {member, deadline}, the last to end first. There are few, because all holds
-- beside a writer belong to its owner.
local MOST_BESIDE = 1000
local function writers()
  local now = '(' .. text(now_ms)
  local found = redis.call('ZRANGE', holds, '+inf', now, 'BYSCORE', 'REV', 'LIMIT', 0, MOST_BESIDE, 'WITHSCORES')
  local all = {}
  for i = 1, #found, 2 do
    if writes(found[i]) then all[#all + 1] = { found[i], tonumber(found[i + 1]) } end
  end
  return all
end

-- A writer's cool-down keeps others out even while its owner still reads. A new cool-down replaces the one before, so
-- that they do not pile up.
function cools_beside(id) return writes(id) end
function cool(id, cool_until)
  for _, writer in ipairs(writes(id) and writers() or {}) do
    local member, deadline = unpack(writer)
    if string.sub(member, 1, 1) == '-' then
      redis.call('ZREM', holds, member)
      redis.call('HDEL', notes, member)
      cool_until = math.max(cool_until, deadline)
    end
  end
  return cool_until
end

-- Lowers ~w to the deadline of the last remaining writer.
function ended(id)
  if not writes(id) then return end
  local last = writers()[1]
  if last then
    redis.call('ZADD', holds, text(last[2]), '~w')
  else
    redis.call('ZREM', holds, '~w')
  end
end

-- A writer does not wait for readers of its own owner.
local function fits(id, owner)
  if not writes(id) then return score('~w') <= now_ms and 1 or 0 end
  local others = live()
  if others > 0 and owner then
    local mates = #entries_of(owner)
    others = mates < MOST_ENTRIES and others - mates or others
  end
  return others == 0 and 1 or 0
end

-- A reader gets the token of the last writer, because what it reads is at least that new.
local function last_token()
  local last = redis.call('GET', token) or '0'
  if not tonumber(last) then error('WRONGTYPE the fencing token key holds something else') end
  return last
end
local function token_for(id) return writes(id) and mint(id) or last_token() end
local function token_of(id)
  local _, minted = note_of(id)
  if minted == '0' then minted = last_token() end
  if minted == '0' and writes(id) then minted = mint(id) end
  return minted
end

-- If there are no holds, the notes are left over from a lost key, and nothing else would remove them. DEL runs only if
-- there are some: see `set_up` in lib/semaphore.
local function take(id, owner, note, ms, minted)
  local stale = redis.call('EXISTS', holds) == 0 and redis.pcall('HLEN', notes)
  if type(stale) == 'number' and stale > 0 then redis.call('DEL', notes) end
  add(id, now_ms, minted, owner, note, now_ms + ms)
end

-- The token of the first of these holds that writes, if any.
local function token_of_writer(mates)
  for _, mate in ipairs(mates) do
    if writes(mate) then return token_of(mate) end
  end
  return nil
end

-- Re-entry overtakes the queue. An owner that holds may always read too, because no other owner writes. It may write if
-- all holds are its own. That is so if it writes already or cools down from writing. All expired holds have to be
-- removed before.
local function may_reenter(id, owner)
  local mates = entries_of(owner)
  if #mates == 0 or unswept == 1 then return false end
  return not writes(id) or score('~w') > now_ms or live() == #mates
end

local function reenter(id, owner, note, ms)
  local mates = entries_of(owner)
  if #mates >= MOST_ENTRIES then return false end
  take(id, owner, note, ms, token_of_writer(mates) or token_for(id))
  return true
end

-- The ids that a check has to look at one by one: those that hold, cool down, or whose owner holds.
local function unusual(ids, owners)
  local found, lists = held(ids), {}
  for i, owner in ipairs(owners) do lists[i] = '=' .. owner end
  local known = redis.call('HMGET', notes, unpack(lists))
  for i, id in ipairs(ids) do found[id] = found[id] or known[i] end
  return found
end
