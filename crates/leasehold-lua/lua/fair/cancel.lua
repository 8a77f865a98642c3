--[[
Removes the named waiters from the queue and notifies them. A waiter that was granted the lock in the meantime keeps it.
Then grants the lock to the waiters that now fit.

KEYS[1]  holds     hash: the hold
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  token     string: the last fencing token
KEYS[5]  timeouts  hash: waiting id -> deadline, owner, note
ARGV[1]  caller    text: names this call and its copies
ARGV[2]  terms     text: settings of the session, see lib/terms
ARGV[3…]  named    ids of waiters

returns {again, ended…}   for each id, 1 if this call or an earlier copy of it removed the waiter
]]
local holds, queue, gone, token, timeouts = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local caller, terms, named = ARGV[1], ARGV[2], ARGV
local FIRST = 3

--#include codes
--#include terms
--#include marks
--#include queue
--#include mutex
--#include force

-- The mark refuses late copies of its acquire, and its next check.
local function dismiss(lock, id)
  if leave(lock, id) == 0 then return false end
  mark(lock, id)
  notify_id(id, WAS_REMOVED)
  return true
end

return force(Mutex.open(read_terms(terms), holds, queue, gone, token, timeouts), caller, named, FIRST, dismiss)
