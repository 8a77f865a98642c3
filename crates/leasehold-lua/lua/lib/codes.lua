-- Shared constants. All kinds use the same codes in replies and messages, and `reply.rs` and `wire.rs` read them.
local QUEUED, TAKEN, BUSY, QUEUE_FULL, CANCELLED, NEVER_FITS, TOO_MANY_ENTRIES = 0, 1, 2, 3, 4, 5, 6
local NOT_HELD, RELEASED, LEFT = 0, 1, 4
local RENEWED, FAILED = 1, 3
local TORN = 3
-- The same for short paths, which reply with a text. All but the last are its beginning.
local QUEUED_TEXT, TAKEN_TEXT, BUSY_TEXT, QUEUE_FULL_TEXT, RELEASED_TEXT = '0 ', '1 ', '2 ', '3 ', '1 0'
-- Why an acquisition is not held. OTHER_HOLDER includes a process that has adopted the hold.
local NO_HOLD, OTHER_HOLDER, FORCED = 0, 1, 2
local WAS_GRANTED, WAS_FORCED, WAS_ADOPTED, WAS_REFUSED, WAS_REMOVED = '1', '2', '3', '5', '6'

-- An owner with this many holds of one lock gets TOO_MANY_ENTRIES.
local MOST_ENTRIES = 64
-- In a zset of holds, smaller scores are no deadlines. And a semaphore's keys last at least IDLE_MS after a grant.
local LEAST_DEADLINE, IDLE_MS = '1000000000', 60000
-- Fewer calls for one semaphore are faster one by one than with shared commands.
local LEAST_SHARING_CALLS = 3
