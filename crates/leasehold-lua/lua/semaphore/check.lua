--[[
Returns what became of the waiters that one session has for one lock. Also keeps their places, puts those back that were
removed as dead, and grants the lock if it has become free. So no waiter depends on a message (I11).

KEYS[1]  holds     zset: id -> deadline, ms; limit and used
KEYS[2]  queue     zset: waiting id -> ticket
KEYS[3]  gone      zset: what has ended -> until when that is remembered, ms
KEYS[4]  timeouts  hash: waiting id -> deadline, owner, note
KEYS[5]  notes     hash: id -> since, token, owner, note; origin of the limit
ARGV[1]  terms     text: settings of the session, see lib/terms
ARGV[2]  limit     number: the limit, if the server knows none; negative: this process's number for lib/limit
ARGV[3…]  waiting   four for each waiter: id, ticket (0 = to the tail), owner, note

returns {again, check_ms, now_us, heard, answer…}   heard = 1: messages reach this session
An answer is {TAKEN, token, left_ms}, {QUEUED, position, ticket}, {CANCELLED}, {NEVER_FITS} or {TOO_MANY_ENTRIES}.
]]
local holds, queue, gone, timeouts, notes = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local terms, limit, waiting = ARGV[1], tonumber(ARGV[2]), ARGV
local FIRST = 3

--#include terms
--#include semaphore
--#include check

local lock = Semaphore.open(read_terms(terms), holds, queue, gone, timeouts, notes)
apply_limit(lock, limit, waiting[FIRST])
return check(lock, waiting, FIRST)
