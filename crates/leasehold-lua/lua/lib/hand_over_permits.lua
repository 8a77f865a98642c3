-- A short path: permits are released, and any first waiters get them. It leaves the same data as lib/release, but each
-- of its commands, except PUBLISH, serves all releases or all grants.
--#include codes
--#include clock
--#include failure
--#include ids
--#include waiters
--#include remind
--#include sole_hold
local MOST_HANDED_OVER = 64

-- Works out the grants to the waiters that fit beside `used` permits, as the arguments of the commands that make them.
-- Returns nil if anything is unusual, and changes nothing.
local function plan_grants(lock, used, limit)
  local first = redis.call('ZRANGE', lock.queue, '0', text(math.max(0, math.min(limit - used, MOST_HANDED_OVER))))
  local found = first[1] and redis.call('HMGET', lock.timeouts, unpack(first))
  local granted, fields, entries, members, messages = {}, {}, {}, {}, {}
  local shortest_ms, longest_ms, last_lease, ends, news = math.huge, 0, nil, nil, nil
  for i, id in ipairs(first) do
    local deadline, expected_ms, owner, note = read_waiter(found[i])
    local uuid, lease, share, inbox = split_id(id)
    local weight = share + 0
    if deadline <= now_ms or expected_ms > 0 or not listening(inbox) or weight > limit then return nil end -- I21
    if used + weight > limit then break end
    local field = '=' .. owner
    if i > MOST_HANDED_OVER or fields[field] then return nil end
    if lease ~= last_lease then
      local ms = math.min(lease, lock.terms.grant_ms)
      last_lease, longest_ms, ends = lease, math.max(longest_ms, ms), text(now_ms + ms)
      shortest_ms = math.min(shortest_ms, ms)
      news = ' ' .. WAS_GRANTED .. ' 0 ' .. text(ms) .. ' ' .. now_text
    end
    used, granted[i], fields[i], fields[field] = used + weight, id, field, true
    entries[4 * i - 3], entries[4 * i - 2] = id, since_text .. '|0|' .. owner .. '|' .. note
    entries[4 * i - 1], entries[4 * i] = field, cmsgpack.pack({ id })
    members[2 * i - 1], members[2 * i], messages[2 * i - 1], messages[2 * i] = ends, id, inbox, uuid .. news
  end
  for _, list in ipairs(granted[1] and redis.call('HMGET', lock.notes, unpack(fields)) or {}) do
    if list then return nil end -- the owner has other holds
  end
  return {
    granted = granted, entries = entries, members = members, messages = messages,
    used = used, longest_ms = longest_ms, are_all = #granted == #first,
    shortest_ms = shortest_ms, head = first[#granted + 1],
  }
end

-- The waiters leave the queue only when they hold, so an error leaves them where they are.
local function make_grants(lock, grants)
  redis.call('HSET', lock.notes, unpack(grants.entries))
  redis.call('ZADD', lock.holds, text(grants.used), '#u', unpack(grants.members))
  redis.call('HDEL', lock.timeouts, unpack(grants.granted))
  redis.call('ZREM', lock.queue, unpack(grants.granted))
  local least_ms = math.max(grants.longest_ms, IDLE_MS) -- I17
  if redis.call('PTTL', lock.holds) < least_ms then redis.call('PEXPIREAT', lock.holds, text(now_ms + least_ms)) end
  if redis.call('PTTL', lock.notes) < least_ms then redis.call('PEXPIREAT', lock.notes, text(now_ms + least_ms)) end
  -- After an error, the waiter's next check finds the grant.
  for i = 1, #grants.messages, 2 do redis.pcall('PUBLISH', grants.messages[i], grants.messages[i + 1]) end
  if grants.are_all then redis.call('DEL', lock.timeouts) end
end

-- I25. `earlier_ms` is what the first hold had left before the releases. Usually that saves a command.
local function remind_next(lock, grants, earlier_ms)
  if not grants.head or math.min(earlier_ms, grants.shortest_ms) >= lock.terms.check_ms then return end
  local first = redis.call('ZRANGEBYSCORE', lock.holds, LEAST_DEADLINE, '+inf', 'WITHSCORES', 'LIMIT', '0', '1')
  remind(lock.terms, grants.head, first[2] - now_ms)
end

-- Returns the owners' fields and the permits of the first ids, as long as each is the sole hold of its owner.
local function sole_holds(lock, ids)
  local deadlines, guessed, weights, seen = redis.call('ZMSCORE', lock.holds, unpack(ids)), {}, {}, {}
  for i, id in ipairs(ids) do
    if not deadlines[i] or seen[id] then break end
    seen[id], guessed[i], weights[i] = true, guess_field(id)
  end
  local fields = {}
  for i, list in ipairs(guessed[1] and redis.call('HMGET', lock.notes, unpack(guessed)) or {}) do
    local field = sole_field(lock.notes, ids[i], guessed[i], list)
    if not field then break end
    fields[i] = field
  end
  return fields, weights
end

-- Releases the first of these ids, as long as they are usual. Returns how many, and the reply to each.
local function hand_over_permits(lock, ids)
  -- After #l and #u comes the first hold to end. It must not have expired, nor be the weight of a hold that has adopted
  -- others or cools down.
  local low = redis.call('ZRANGE', lock.holds, '0', '2', 'WITHSCORES')
  local left_ms = (low[6] or 0) - now_ms
  local values = left_ms > 0 and { [low[1]] = low[2] + 0, [low[3]] = low[4] + 0 } or {}
  local limit, used = values['#l'], values['#u']
  if not (limit and used) then return 0 end
  local fields, weights = sole_holds(lock, ids)
  local count = #fields
  if count == 0 then return 0 end
  for i = 1, count do used = used - weights[i] end

  -- I7: nothing that is wrong with the queue prevents a release. If the waiters are unusual, the last of these holds is
  -- left to the general path, which grants the permits of all.
  local is_read, grants = pcall(plan_grants, lock, used, limit)
  grants = is_read and grants
  if not grants then count, used = count - 1, used + weights[count] end
  if count == 0 then return 0 end
  -- I7: an error is the reply to all of them. Their holds may have ended, so the general path would find none.
  local have_ended, caught = pcall(function()
    end_holds(lock.holds, used, unpack(ids, 1, count))
    redis.call('HDEL', lock.notes, unpack(ids, 1, count))
    redis.call('HDEL', lock.notes, unpack(fields, 1, count))
  end)
  if not have_ended then return count, failure(caught) end
  if grants and grants.granted[1] then pcall(make_grants, lock, grants) end
  if grants then pcall(remind_next, lock, grants, left_ms) end
  return count, RELEASED_TEXT
end
