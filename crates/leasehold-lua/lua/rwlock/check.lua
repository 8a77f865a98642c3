--[[
Returns what became of the waiters that one session has for one lock. Also keeps their places, puts those back that were
removed as dead, and grants the lock if it has become free. So no waiter depends on a message (I11).

KEYS[1]  holds     zset: id -> deadline, ms
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  token     string: the last fencing token
KEYS[5]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[6]  notes     hash: id -> since, token, owner, note
ARGV[1]  terms     text: settings of the session, see lib/terms
ARGV[2…]  waiting   four for each waiter: id, ticket (0 = to the tail), owner, note

returns {again, check_ms, now_us, heard, answer…}   heard = 1: messages reach this session
An answer is {TAKEN, token, left_ms}, {QUEUED, position, ticket}, {CANCELLED}, {NEVER_FITS} or {TOO_MANY_ENTRIES}.
]]
local holds, queue, gone, token, timeouts, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6]
local terms, waiting = ARGV[1], ARGV
local FIRST = 2

--#include terms
--#include rwlock
--#include check

return check(RwLock.open(read_terms(terms), holds, queue, gone, token, timeouts, notes), waiting, FIRST)
