--[[
Acquires one side of locks or joins their queues. A repeated call returns the current state of its id.

KEYS[1…]  keys   a column for each of: holds, queue, gone, token, timeouts, notes
ARGV[1]   terms  text: settings of the session, see lib/terms
ARGV[2]   sizes  text: how many calls each lock has, see lib/group
ARGV[3]   lease  number: length of the lease, ms
ARGV[4]   mode   text: wait, try, or the length of the longest queue to join
ARGV[5…]  words  a column for each of: id, owner, note

For each call, it
returns {TAKEN, token, left_ms, now_us}                       it holds; a reader is given the last writer's token
returns {QUEUED, position, check_ms, ticket, again, now_us}   it waits
returns {BUSY, left_ms, again, now_us}                        in mode try
returns {QUEUE_FULL, left_ms, again, now_us}                  it may not wait
returns {CANCELLED, now_us}                                   it has ended before this call arrived
returns {TOO_MANY_ENTRIES, now_us}                            the owner holds it too often
A short path returns the same values as one text, with spaces between them.
]]
local keys, words = KEYS, ARGV
local terms, sizes, lease, mode = ARGV[1], ARGV[2], ARGV[3], ARGV[4]

--#include codes
--#include clock
--#include token

local lease_ms = lease + 0
local floor, fence_ms = string.match(terms, '^(%d+) (%d+)')
local ends = text(now_ms + lease_ms)

-- No writer holds, nothing has expired, and neither id nor owner is known. An id in its cool-down was released, so this
-- is a late copy.
local function beside_readers(holds, notes, id, owner)
  local first = redis.call('ZRANGE', holds, '0', '0', 'WITHSCORES')
  if tonumber(first[2] or 0) <= now_ms then return false end
  local against = redis.call('ZMSCORE', holds, '~w', '-' .. id)
  if against[1] or against[2] then return false end
  local known = redis.call('HMGET', notes, id, '=' .. owner)
  return not (known[1] or known[2])
end

-- The usual cases: the lock is free, or a reader joins other readers. In any other case this changes nothing.
local function take_quickly(id, owner, note, holds, queue, gone, token, _, notes)
  local reads = string.find(id, '^[^|]*|%d+|r|')
  -- EXISTS counts a key as often as it is named. So 0 to 2 means that nobody waits and nothing was cancelled.
  local there = redis.call('EXISTS', holds, notes, queue, queue, queue, gone, gone, gone)
  if there >= 3 and redis.call('EXISTS', queue) == 0 and not redis.call('ZSCORE', gone, id) then
    there = there - 3 -- the tombstones are those of other calls
  end
  if there ~= 0 and not (reads and there == 2 and beside_readers(holds, notes, id, owner)) then return nil end
  local minted = reads and (redis.call('GET', token) or '0') or mint(token, id, floor + 0, fence_ms)
  if not tonumber(minted) then return nil end
  if not reads then
    redis.call('ZADD', holds, ends, id, ends, '~w')
  elseif redis.call('ZADD', holds, 'NX', ends, id) == 0 then
    return nil -- held, and its note was lost
  end
  local about = since_text .. '|' .. minted .. '|' .. owner .. '|' .. note
  redis.call('HSET', notes, id, about, '=' .. owner, cmsgpack.pack({ id }))
  -- I17: without an expiry the hold would never end, so a user who may not set one gets no hold.
  local refused
  if there == 0 or redis.call('PTTL', holds) < lease_ms then refused = redis.pcall('PEXPIREAT', holds, ends) end
  if there == 0 or redis.call('PTTL', notes) < lease_ms then refused = redis.pcall('PEXPIREAT', notes, ends) end
  if type(refused) == 'table' then
    redis.call('ZREM', holds, id, '~w')
    redis.call('HDEL', notes, id, '=' .. owner)
    return refused
  end
  return TAKEN_TEXT .. minted .. ' ' .. lease .. ' ' .. now_text
end

local is_alone = #words == 7
local quick = is_alone and take_quickly(words[5], words[6], words[7], unpack(keys))
if quick then return quick end

--#include group
--#include each_short_path

local group = read_group(keys, words, sizes, 4, 3)
quick = not is_alone and each_short_path(group, take_quickly)
if quick then return quick end

--#include terms
--#include join

terms = read_terms(terms)

-- The next most usual case: the only hold is a writer of another owner, so no waiter fits.
if mode ~= 'try' then
  quick = each_lock(group, function(at, first, last)
    local holds, queue, gone, _, timeouts, notes = keys_of(group, at)
    local writer, deadline, second, _, third = unpack(redis.call('ZRANGE', holds, '0', '2', 'WITHSCORES'))
    if second ~= '~w' or third or deadline + 0 <= now_ms then return end
    local function is_newcomer(id, owner)
      return writer ~= id and writer ~= '-' .. id and redis.call('HEXISTS', notes, '=' .. owner) == 0
    end
    local lock = { terms = terms, queue = queue, gone = gone, timeouts = timeouts, most = tonumber(mode) }
    lock.reply_end = now_text
    join(group, lock, first, last, deadline - now_ms, function() return true end, is_newcomer)
  end)
  if quick then return quick end
end

--#include rwlock
--#include acquire
--#include each_call

return each_acquire(group, function(at, call)
  return acquire(RwLock.open(terms, keys_of(group, at)), lease_ms, mode, words_of(group, call))
end)
