--[[
Replaces all holds of an owner by one of the caller, with their permits added up, and notifies the former holders. Never
acquires permits that the owner does not hold.

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  gone      zset: what has ended -> how long that is remembered, ms
KEYS[3]  notes     hash: id -> since, token, owner, note
KEYS[4]  queue     zset: waiting id -> ticket
ARGV[1]  id        text: uuid|lease_ms|share|inbox of the new hold; its share is not used
ARGV[2]  owner     text: whose holds are adopted
ARGV[3]  note      text: description of the new holder
ARGV[4]  lease_ms  number: length of the lease

returns {1, token, left_ms, now_us, weight}   adopted, now or by an earlier copy of this call; token is 0
returns {0, why, now_us}                      not held by that owner: 0 absent
returns {4, now_us}                           cancelled before it arrived, ended since, or its id is in the queue
]]
local holds, gone, notes, queue = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local id, owner, note, lease_ms = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])

--#include clock
--#include queue
--#include shares
--#include semaphore
--#include adopt

redis.call('ZREMRANGEBYRANK', gone, 0, -10001)
if not holds_id(id) then
  -- An expired copy of this hold is still counted in #u, so the hold must not be created again.
  if not is_new(id) or cools(id) or redis.call('ZSCORE', holds, id) then return { 4, now_text } end
  local earlier = entries_of(owner)
  if #earlier == 0 then return { 0, 0, now_text } end
  local weight, first, latest, moved = 0, now_ms, now_ms + lease_ms, {}
  for _, entry in ipairs(earlier) do
    local since = since_of(entry)
    weight, latest = weight + weight_of(entry), math.max(latest, score(entry))
    if since > 0 then first = math.min(first, since) end
    moved[#moved + 1], moved[#moved + 2] = '0', '=' .. entry
  end
  -- A hold is never shortened: the new one keeps the latest end of those that it replaces. The permits move to it in
  -- one step, so a failure before the next line counts none of them twice and forgets none.
  add(id, first, '0', owner, note, latest, text(weight), '=' .. id, unpack(moved))
  remove(earlier)
  replaced(earlier)
end
return { 1, '0', left_of(id), now_text, weight_of(id) }
