--[[
Shows many objects at once, with the scripts that show one. It stops early if they have many holds and waiters (I18).

KEYS[1…]  keys   for each object, those that its kind takes in `inspect`, or in `look` for a latch
ARGV[1]   most   number: how many holds, and how many waiters, to list for each
ARGV[2…]  kinds  text: the kind of each

returns {object…}   for the first objects, at least one
An object is {reply of latch/look}, {reply of inspect} if nobody waits, or {reply of inspect, reply of mutex/queue}.
]]
local keys = KEYS
local most, kinds = ARGV[1], ARGV

--#include clock
--#include marks
--#include mutex
--#include rwlock
--#include semaphore
--#include inspect

local MOST_LISTED = 1000

local function show_mutex(KEYS, ARGV)
  --#include mutex/inspect
end

local function show_rwlock(KEYS, ARGV)
  --#include rwlock/inspect
end

local function show_semaphore(KEYS, ARGV)
  --#include semaphore/inspect
end

local function show_queue(KEYS, ARGV)
  --#include mutex/queue
end

local function show_latch(KEYS, ARGV)
  --#include latch/look
end

-- For each kind: its script, how many keys that takes, and which of them is `timeouts`.
local like_mutex = { show_mutex, Mutex.key_count, 5 }
local KINDS = {
  mutex = like_mutex, fair = like_mutex, quorum = like_mutex, rwlock = { show_rwlock, RwLock.key_count, 5 },
  semaphore = { show_semaphore, Semaphore.key_count, 4 }, latch = { show_latch, 2 },
}

local objects, first, listed, arguments = {}, 1, 0, { most }
for at = 2, #kinds do
  local show, count, timeouts_at = unpack(KINDS[kinds[at]])
  local own = { unpack(keys, first, first + count - 1) }
  local shown = show(own, timeouts_at and arguments or { '0' })
  local waiting = timeouts_at and shown[5] > 0 and show_queue({ own[2], own[timeouts_at] }, arguments) or nil
  objects[at - 1] = { shown, waiting }
  first, listed = first + count, listed + #shown - 6 + (waiting and #waiting or 0)
  if listed >= MOST_LISTED or (timeouts_at and shown[1] == 1) then break end
end
return objects
