--[[
Exchanges a hold of one side for one of the other in a single step, so the lock is held all the time. A writer becomes a
reader with the same deadline, and waiting readers are admitted. A reader becomes the writer, ahead of the queue, only
if nobody else holds.

KEYS[1]  holds     zset: id -> deadline, ms
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[4]  token     string: the last fencing token
KEYS[5]  gone      zset: what has ended -> how long that is remembered, ms
KEYS[6]  notes     hash: id -> since, token, owner, note
ARGV[1]  old       text: id of the hold to end
ARGV[2]  id        text: uuid|lease_ms|share|inbox of the hold to begin
ARGV[3]  owner     text: the owner of both
ARGV[4]  note      text: description of the holder, for people
ARGV[5]  terms     text: settings of the session, see lib/terms

returns {1, again, token, left_ms, now_us}   the new one holds, now or since an earlier copy of this call
returns {0, again, why}                      the old one did not hold: 0 absent, 1 adopted by another, 2 forced away
returns {2, again}                           somebody else holds, or more has expired than one call removes; no hold was changed
returns {4}                                  the new one was cancelled before this call arrived, or is in the queue; nothing was changed
]]
local holds, queue, timeouts, token, gone, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6]
local old, id, owner, note, terms = ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]

--#include terms
--#include clock
--#include token
--#include queue
--#include shares
--#include rwlock
--#include settle

-- A hold that has lost its note is known to be the owner's own only if it is the only one.
local function may_write() return may_reenter(id, owner) or (unswept == 0 and live() == 1) end

local function exchange()
  local deadline = holds_id(old)
  local since = note_of(old)
  -- This fails if a key has a wrong type, so it comes before any change.
  local minted = token_of_writer(entries_of(owner))
  if not writes(id) then
    minted = token_of(old) -- its own: the token key may have been forgotten while it wrote
  elseif not minted then
    minted = mint(id)
  end
  -- I6: a late acquire or check of the old id would begin its hold again.
  mark(old)
  remove({ old })
  ended(old)
  add(id, since > 0 and since or now_ms, minted, owner, note, deadline)
end

redis.call('ZREMRANGEBYRANK', gone, 0, -10001)
read_hold()
if not holds_id(id) then
  if not is_new(id) then return { 4 } end
  if not holds_id(old) then return { 0, settle({}), why_not_held(old) } end
  if writes(id) and not may_write() then return { 2, unswept } end
  exchange()
end
return { 1, settle({}), token_of(id), left_of(id), now_text }
