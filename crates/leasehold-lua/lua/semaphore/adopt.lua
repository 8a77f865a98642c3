--[[
Replaces all holds of an owner by one of the caller, with their permits added up, and notifies the former holders. Never
acquires permits that the owner does not hold.

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[3]  notes     hash: id -> since, token, owner, note
KEYS[4]  queue     zset: waiting id -> ticket
ARGV[1]  id        text: uuid|lease_ms|share|inbox of the new hold; its share is not used
ARGV[2]  owner     text: whose holds are adopted
ARGV[3]  note      text: description of the new holder
ARGV[4]  lease_ms  number: length of the lease

returns {TAKEN, token, left_ms, now_us, weight}   adopted, now or by an earlier copy of this call; token is 0
returns {NOT_HELD, why, now_us}                   not held by that owner
returns {CANCELLED, now_us}                       cancelled before it arrived, ended since, or its id is in the queue
]]
local holds, gone, notes, queue = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local id, owner, note, lease_ms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])

--#include codes
--#include clock
--#include marks
--#include shares
--#include semaphore
--#include adopt

-- The holds of an owner have no bound, but `unpack` fails with about 8,000 values.
local MOST_MOVED = 1000

local lock = Semaphore.open(nil, holds, queue, gone, nil, notes)
begin_writing(lock)
if not lock:holds_id(id) then
  -- An expired copy of this hold is still counted in #u, so the hold must not be created again.
  if not is_new(lock, id) or lock:cools(id) or redis.call('ZSCORE', holds, id) then return { CANCELLED, now_text } end
  local earlier = entries_of(lock, owner)
  if #earlier == 0 then return { NOT_HELD, NO_HOLD, now_text } end
  local weight, first, latest = 0, now_ms, now_ms + lease_ms
  for from = 1, #earlier, MOST_MOVED do
    local part, moved = { unpack(earlier, from, math.min(from + MOST_MOVED - 1, #earlier)) }, {}
    for _, entry in ipairs(part) do
      local since = note_of(lock, entry)
      weight, latest = weight + lock:weight_of(entry), math.max(latest, score(lock, entry))
      if since > 0 then first = math.min(first, since) end
      moved[#moved + 1], moved[#moved + 2] = '0', '=' .. entry
    end
    -- A hold is never shortened: the new one keeps the latest end of those that it replaces. Their permits move to it in
    -- one step, so a failure before the next line counts none of them twice and forgets none.
    add(lock, id, first, '0', owner, note, latest, text(weight), '=' .. id, unpack(moved))
    remove(lock, part)
  end
  replaced(lock, earlier)
end
return { TAKEN, '0', lock:left_of(id), now_text, lock:weight_of(id) }
