--[[
Exchanges a hold of one side for one of the other in a single step, so the lock is held all the time. A writer becomes a
reader with the same deadline, and waiting readers are admitted. A reader becomes the writer, ahead of the queue, only
if nobody else holds.

KEYS[1]  holds     zset: id -> deadline, ms
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  token     string: the last fencing token
KEYS[5]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[6]  notes     hash: id -> since, token, owner, note
ARGV[1]  old       text: id of the hold to end
ARGV[2]  id        text: uuid|lease_ms|share|inbox of the hold to begin
ARGV[3]  owner     text: the owner of both
ARGV[4]  note      text: description of the holder, for people
ARGV[5]  terms     text: settings of the session, see lib/terms

returns {TAKEN, again, token, left_ms, now_us}   the new one holds, now or since an earlier copy of this call
returns {NOT_HELD, again, why}                   the old one did not hold
returns {BUSY, again}                            others hold, or more has expired than one call removes
returns {CANCELLED}                              the new one was cancelled before, or is in the queue
Only the first reply means that a hold was changed.
]]
local holds, queue, gone, token, timeouts, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6]
local old, id, owner, note, terms = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]

--#include codes
--#include clock
--#include terms
--#include marks
--#include shares
--#include rwlock
--#include settle

local lock = RwLock.open(read_terms(terms), holds, queue, gone, token, timeouts, notes)

-- A hold that has lost its note is known to be the owner's own only if it is the only one.
local function may_write() return lock:may_reenter(id, owner) or (lock.unswept == 0 and count_live(lock) == 1) end

local function exchange()
  local deadline = lock:holds_id(old)
  local since = note_of(lock, old)
  -- This fails if a key has a wrong type, so it comes before any change.
  local minted = token_of_writer(lock, entries_of(lock, owner))
  if not writes(id) then
    minted = lock:token_of(old) -- its own: the token key may have been forgotten while it wrote
  elseif not minted then
    minted = new_token(lock, id)
  end
  -- I6: a late acquire or check of the old id would begin its hold again.
  mark(lock, old)
  remove(lock, { old })
  lock:ended(old)
  add(lock, id, since > 0 and since or now_ms, minted, owner, note, deadline)
end

begin_writing(lock)
lock:read_hold()
if not lock:holds_id(id) then
  if not is_new(lock, id) then return { CANCELLED } end
  if not lock:holds_id(old) then return { NOT_HELD, settle(lock, {}), lock:why_not_held(old) } end
  if writes(id) and not may_write() then return { BUSY, lock.unswept } end
  exchange()
end
return { TAKEN, settle(lock, {}), lock:token_of(id), lock:left_of(id), now_text }
