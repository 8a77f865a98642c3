--[[
Replaces all holds of an owner by one of the caller, with the same token, and notifies the former holders. Never
acquires a lock that the owner does not hold.

KEYS[1]  holds     hash: the hold
KEYS[2]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[3]  queue     zset: waiting id -> ticket
ARGV[1]  id        text: uuid|lease_ms|share|inbox of the new entry
ARGV[2]  owner     text: whose hold is adopted
ARGV[3]  note      text: description of the new holder
ARGV[4]  lease_ms  number: length of the lease

returns {TAKEN, token, left_ms, now_us}   adopted
returns {NOT_HELD, why, now_us}           not held by that owner
returns {CANCELLED, now_us}               cancelled before it arrived, or its id is in the queue
]]
local holds, gone, queue = KEYS[1], KEYS[2], KEYS[3]
local id, owner, note, lease_ms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])

--#include codes
--#include clock
--#include marks
--#include mutex
--#include adopt

local lock = Mutex.open(nil, holds, queue, gone)
begin_writing(lock)
lock:read_hold()
local hold = lock.hold
if not lock:holds_id(id) then
  if not is_new(lock, id) then return { CANCELLED, now_text } end
  if not lock:may_reenter(id, owner) then
    return { NOT_HELD, (hold.exists and not hold.cooling) and OTHER_HOLDER or NO_HOLD, now_text }
  end
  local earlier, latest, first = {}, hold.latest, now_ms
  for entry, _ in pairs(hold.entries) do
    earlier[#earlier + 1] = entry
    first = math.min(first, hold.since[entry])
  end
  redis.call('HDEL', holds, unpack(earlier))
  drop_expired(lock)
  hold.entries, hold.live, hold.latest = {}, 0, 0
  -- A hold is never shortened: the new entry keeps the latest deadline of those it replaces.
  add_entry(lock, id, first, note, math.max(latest, now_ms + lease_ms))
  replaced(lock, earlier)
end
return { TAKEN, hold.token, lock:left_of(id), now_text }
