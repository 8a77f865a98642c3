--[[
Ends acquisitions: a hold is released, a waiter leaves the queue. Then grants the lock to the waiters that now fit. To
release and to cancel is the same call, because a client may not know yet that it was granted the lock.

KEYS[1…]  keys      a column for each of: holds, queue, gone, timeouts, notes
ARGV[1]   terms     text: settings of the session, see lib/terms
ARGV[2]   sizes     text: how many calls each lock has, see lib/group
ARGV[3]   late      number: 1 if an acquire of such an id may still arrive
ARGV[4]   at_least  number: after a shorter hold, the lock stays closed for the rest, ms; negative: that rest.
                    `keep`: a waiter leaves the queue, but a hold stays
ARGV[5…]  words     for each call: id

For each call, it
returns {RELEASED, again}                                it held
returns {LEFT, again, position, left_ms, now_us, hold}   it waited; `hold` describes a holder, if any, as `inspect` does.
                                                         Unless it is a pause, the limit and the permits in use follow
returns {NOT_HELD, again, why}                           it did neither
returns {TAKEN, token, left_ms, now_us}                  it holds, and `keep` has changed nothing
A short path returns the same values as one text, with spaces between them.
]]
local keys, words = KEYS, ARGV
local terms, sizes, late, at_least = ARGV[1], ARGV[2], ARGV[3], ARGV[4]

--#include codes
--#include clock
--#include sole_hold

local is_plain = late == '0' and at_least == '0'

-- Releases an id if it is held, its owner has no other hold, and it has adopted none. Otherwise this changes nothing.
local function release_quickly(id, holds, notes)
  local found = redis.call('ZMSCORE', holds, id, '=' .. id, '#u')
  if (found[1] or 0) + 0 <= now_ms or found[2] then return nil end
  local field, weight = guess_field(id)
  field = sole_field(notes, id, field, redis.call('HGET', notes, field))
  if not field then return nil end
  end_holds(holds, found[3] - weight, id)
  redis.call('HDEL', notes, id, field)
  return RELEASED_TEXT
end

-- The usual case: such a hold is released, nobody waits, and no acquire may still arrive.
local are_calm = is_plain and redis.call('EXISTS', unpack(keys, #sizes + 1, 2 * #sizes)) == 0
local is_alone = #words == 5
local quick = are_calm and is_alone and release_quickly(words[5], keys[1], keys[5])
if quick then return quick end

--#include group

local group = read_group(keys, words, sizes, 4, 1)
local function release_each(at, first, last)
  local holds, queue, _, _, notes = keys_of(group, at)
  if not are_calm and redis.call('EXISTS', queue) == 1 then return end
  for call = first, last do
    group.replies[call] = release_quickly(words_of(group, call), holds, notes)
    if not group.replies[call] then return end
  end
end

-- A lock with many calls is left to the next path, where they share their commands.
quick = is_plain and not is_alone and each_lock(group, function(at, first, last)
  if last - first + 1 < LEAST_SHARING_CALLS then release_each(at, first, last) end
end)
if quick then return quick end

--#include terms
--#include hand_over_permits

terms = read_terms(terms)

-- The next most usual case: the first waiters listen, if there are any.
quick = is_plain and each_lock(group, function(at, first, last)
  local holds, queue, _, timeouts, notes = keys_of(group, at)
  local lock = { terms = terms, holds = holds, queue = queue, timeouts = timeouts, notes = notes }
  local count, reply = hand_over_permits(lock, { unpack(words, group.shared + first, group.shared + last) })
  for call = first, first + count - 1 do group.replies[call] = reply end
  -- That path refuses a semaphore with an adopted hold or a cool-down, which must not slow its other holders down.
  if count == 0 and last - first + 1 >= LEAST_SHARING_CALLS then release_each(at, first, last) end
end)
if quick then return quick end

--#include semaphore
--#include release
--#include each_call

return each_call(group, function(at, call)
  return release(Semaphore.open(terms, keys_of(group, at)), late, tonumber(at_least), (words_of(group, call)))
end)
