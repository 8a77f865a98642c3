--[[
Replaces all holds that an owner has of one side by one of the caller, and notifies the former holders. A writer keeps
its token. Never acquires what the owner does not hold.

KEYS[1]  holds     zset: id -> deadline, ms
KEYS[2]  token     string: the last fencing token
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  notes     hash: id -> since, token, owner, note
KEYS[5]  queue     zset: waiting id -> ticket
ARGV[1]  id        text: uuid|lease_ms|share|inbox of the new hold; its share says which side
ARGV[2]  owner     text: whose holds are adopted
ARGV[3]  note      text: description of the new holder
ARGV[4]  lease_ms  number: length of the lease
ARGV[5]  terms     text: settings of the session, see lib/terms

returns {TAKEN, token, left_ms, now_us}   adopted
returns {NOT_HELD, why, now_us}           that owner does not hold that side
returns {CANCELLED, now_us}               cancelled before it arrived, or its id is in the queue
]]
local holds, token, gone, notes, queue = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local id, owner, note, lease_ms, terms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4]), ARGV[5]

--#include codes
--#include clock
--#include terms
--#include marks
--#include shares
--#include rwlock
--#include adopt

local lock = RwLock.open(read_terms(terms), holds, queue, gone, token, nil, notes)
begin_writing(lock)
lock:read_hold()
if not lock:holds_id(id) then
  if not is_new(lock, id) then return { CANCELLED, now_text } end
  local earlier, latest, first, minted = {}, now_ms + lease_ms, now_ms, writes(id) and '0' or last_token(lock)
  for _, entry in ipairs(entries_of(lock, owner)) do
    if writes(entry) == writes(id) then
      earlier[#earlier + 1] = entry
      -- A hold is never shortened: the new one keeps the latest deadline of those it replaces.
      latest = math.max(latest, lock:holds_id(entry))
      first = math.min(first, (note_of(lock, entry)))
      minted = tonumber(lock:token_of(entry)) > tonumber(minted) and lock:token_of(entry) or minted
    end
  end
  if #earlier == 0 then return { NOT_HELD, NO_HOLD, now_text } end
  remove(lock, earlier)
  add(lock, id, first, minted, owner, note, latest)
  replaced(lock, earlier)
end
return { TAKEN, lock:token_of(id), lock:left_of(id), now_text }
