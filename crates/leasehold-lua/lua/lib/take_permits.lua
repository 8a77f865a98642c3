-- A short path: several calls get permits of one semaphore, and each command serves all of them. lib/shares and
-- lib/semaphore describe the keys.
--#include codes
--#include clock
--#include group

-- Works out the holds of the first calls, as long as they fit beside `used` permits and have different owners.
local function plan_holds(group, first, last, used, limit, ends)
  local takers, known_as, fields, entries, members, has_field = {}, {}, {}, {}, {}, {}
  for i = 1, last - first + 1 do
    local id, owner, note = words_of(group, first + i - 1)
    local sum, field = used + string.match(id, '^[^|]*|%d+|(%d+)|'), '=' .. owner
    if sum > limit or has_field[field] then break end
    used, takers[i], fields[i], has_field[field] = sum, id, field, true
    known_as[2 * i - 1], known_as[2 * i] = id, '-' .. id -- a hold, or its cool-down
    members[2 * i - 1], members[2 * i] = ends, id
    entries[4 * i - 3], entries[4 * i - 2] = id, since_text .. '|0|' .. owner .. '|' .. note
    entries[4 * i - 1], entries[4 * i] = field, cmsgpack.pack({ id })
  end
  return { takers = takers, known_as = known_as, fields = fields, entries = entries, members = members, used = used }
end

local function has_any(values)
  for i = 1, #values do
    if values[i] then return true end
  end
end

-- Returns how many of the calls from `first` to `last` now hold until `ends`, and the limit. It changes nothing if
-- somebody waits, a hold has expired, the limit exceeds `ceiling`, or one of the ids or owners is known. `add_holds` writes
-- the members.
local function take_permits(group, at, first, last, ends, ceiling, add_holds)
  local holds, queue, gone, _, notes = keys_of(group, at)
  if redis.call('EXISTS', queue) == 1 then return 0 end
  if redis.call('ZCOUNT', holds, LEAST_DEADLINE, since_text) ~= 0 then return 0 end
  local found = redis.call('ZMSCORE', holds, '#u', '#l')
  local limit = (found[2] or 0) + 0
  if limit > ceiling then return 0 end
  local plan = plan_holds(group, first, last, (found[1] or 0) + 0, limit, ends)
  if not plan.takers[1] then return 0 end
  if has_any(redis.call('ZMSCORE', holds, unpack(plan.known_as))) then return 0 end -- I6
  if has_any(redis.call('ZMSCORE', gone, unpack(plan.takers))) then return 0 end -- I9
  if has_any(redis.call('HMGET', notes, unpack(plan.fields))) then return 0 end
  redis.call('HSET', notes, unpack(plan.entries))
  add_holds(holds, notes, text(plan.used), '#u', unpack(plan.members))
  return #plan.takers, limit
end
