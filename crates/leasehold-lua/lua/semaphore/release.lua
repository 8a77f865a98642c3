--[[
Ends acquisitions: a hold is released, a waiter leaves the queue. Then grants the lock to the waiters that now fit. To
release and to cancel is the same call, because a client may not know yet that it was granted the lock.

KEYS[1…]  keys      for each lock: holds, queue, gone, timeouts, notes
ARGV[1]   terms     text: settings of the session, see lib/terms
ARGV[2]   sizes     text: how many calls each lock has, see lib/group
ARGV[3]   late      number: 1 if an acquire of such an id may still arrive
ARGV[4]   at_least  number: after a shorter hold, the lock stays closed for the rest, ms; negative: that rest
ARGV[5…]  words     for each call: id

For each call, it
returns {RELEASED, again}                                it held
returns {LEFT, again, position, left_ms, now_us, hold}   it waited; the hold is one of a holder, as in `inspect`
returns {NOT_HELD, again, why}                           it did neither
A short path returns the same values as one text, with spaces between them.
]]
local keys, words = KEYS, ARGV
local terms, sizes, late, at_least = ARGV[1], ARGV[2], ARGV[3], ARGV[4]

--#include codes
--#include clock

local is_plain = late == '0' and at_least == '0'

-- If the id is held and its owner has no other hold, this returns the owner's field in the notes, its permits, and all
-- permits in use. Usually the owner is the first part of the id, so one command reads both notes.
local function only_hold(id, holds, notes)
  local found = redis.call('ZMSCORE', holds, id, '=' .. id, '#u')
  if (found[1] or 0) + 0 <= now_ms or found[2] then return nil end
  local uuid, share = string.match(id, '^([^|]*)|%d+|(%d+)|')
  local field = '=' .. uuid
  local noted = redis.call('HMGET', notes, id, field)
  local owner, list = string.match(noted[1] or '', '^%d+|%d+|([^|]*)|'), noted[2]
  if owner and owner ~= uuid then
    field = '=' .. owner
    list = redis.call('HGET', notes, field)
  end
  if not owner or string.byte(list or '') ~= 0x91 then return nil end -- msgpack for a list of one
  return field, share + 0, found[3] + 0
end

-- ZREM comes first: Redis refuses it on a replica, as it should, but not for lack of memory, and then it allows the ZADD.
local function end_hold(id, holds, notes, field, used)
  if used == 0 then
    redis.call('ZREM', holds, id, '#u')
  else
    redis.call('ZREM', holds, id)
    redis.call('ZADD', holds, text(used), '#u')
  end
  redis.call('HDEL', notes, id, field)
  return RELEASED_TEXT
end

-- The usual case: such a hold is released, nobody waits, and no acquire may still arrive.
local are_calm = is_plain and redis.call('EXISTS', unpack(keys, #sizes + 1, 2 * #sizes)) == 0
local is_alone = #words == 5
if are_calm and is_alone then
  local field, weight, used = only_hold(words[5], keys[1], keys[5])
  if field then return end_hold(words[5], keys[1], keys[5], field, used - weight) end
end

--#include group

-- The same for a group. If somebody waits, the last such hold is left to the general path, which grants the permits of all.
local group = read_group(keys, words, sizes, 4, 1)
local quick = is_plain and not is_alone and each_lock(group, function(at, first, last)
  local holds, queue, _, _, notes = keys_of(group, at)
  local is_calm, id = are_calm or redis.call('EXISTS', queue) == 0, words_of(group, first)
  if first == last and not is_calm then return end
  local field, weight, used = only_hold(id, holds, notes)
  for call = first, last do
    local next_id = call < last and words_of(group, call + 1)
    local next_field, next_weight
    if field and next_id and next_id ~= id then next_field, next_weight = only_hold(next_id, holds, notes) end
    if not (field and (next_field or is_calm)) then return end
    used = used - weight
    group.replies[call] = end_hold(id, holds, notes, field, used)
    id, field, weight = next_id, next_field, next_weight
  end
end)
if quick then return quick end

--#include terms
--#include semaphore
--#include release
--#include each_call

terms = read_terms(terms)
return each_call(group, function(at, call)
  return release(Semaphore.open(terms, keys_of(group, at)), late, tonumber(at_least), (words_of(group, call)))
end)
