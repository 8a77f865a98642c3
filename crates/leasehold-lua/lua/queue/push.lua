--[[
Adds jobs to the ends of their keys. It takes a group of calls for one queue, and a lone call is a group of one. Its keys
are those of lib/queue_keys. Its first two arguments only serve the client's grouping.

ARGV[3]   id_ms       number: how long a user's id is remembered
ARGV[4]   most_bytes  number: limit of the backlog
ARGV[5…]  words       a column for each of: job key, id of the call and its copies, the user's id or nothing,
                      id of the call that has to come first or nothing, payload

For each call, it
returns {ADDED} or {KNOWN}
returns {KEY_FULL}, {KEY_FAILING}, {BACKLOG_FULL}, {TOO_MANY_IDS} or {TOO_EARLY}, which change nothing
]]
local id_ms = tonumber(ARGV[3])
local most_bytes = tonumber(ARGV[4])
local words = ARGV

--#include append
--#include seen

local KNOWN = 0
local ADDED = 1
local TOO_MANY_IDS = 4
local TOO_EARLY = 6
local MOST_SEEN = 2000000
local MEMBERS_PER_TRIM = 64

local seen_count = redis.call('ZCARD', seen_key)
local has_written = false
local excess = seen_count - math.max(MOST_SEEN, math.floor(most_bytes / JOB_OVERHEAD_BYTES))
local is_crowded = excess >= 0
-- Expired members don't count.
local full_until = is_crowded and redis.call('ZRANGE', seen_key, excess, excess, 'WITHSCORES')[2]
local can_remember = not still_counts(full_until)

local function is_known(key, id)
  if id == '' then return false end
  local remembered_until = redis.call('ZSCORE', seen_key, id_member(key, id))
  if not still_counts(remembered_until) then return false end
  --#include backlog
  -- During a clear, the id may be that of a job that will never run.
  local entry = read_entry(key)
  return not (entry and is_cleared(entry))
end

local last_added
local function push(key, call, id, after, payload)
  local answer = earlier_answer(call)
  if answer then return { answer } end
  if after ~= '' and after ~= last_added and not earlier_answer(after) then return { TOO_EARLY } end
  if is_known(key, id) then
    -- A caller that repeats a push has to learn this even if there is no room to remember the answer.
    local has_remembered = can_remember and pcall(remember_answer, call, KNOWN)
    has_written = has_written or has_remembered
    return { KNOWN }
  end
  if not can_remember then return { TOO_MANY_IDS } end
  local id_until = id == '' and '0' or text(now_us + id_ms * 1000)
  local job_id = id == '' and call or id
  local refusal = append(key, job_id, id_until, '', payload, most_bytes)
  if refusal then return { refusal } end
  if id ~= '' then
    remember(id_member(key, id), id_ms)
  end
  has_written, last_added = true, call
  return remember_answer(call, ADDED)
end

local calls = math.floor((#words - 4) / 5)
local replies = {}
for call = 1, calls do
  local at = 4 + call
  replies[call] = push(words[at], words[at + calls], words[at + 2 * calls], words[at + 3 * calls], words[at + 4 * calls])
end
-- Trimming comes last, because a full server would accept any write after it. A call adds up to two members.
local is_trim_due = is_crowded or seen_count % MEMBERS_PER_TRIM + 2 * calls >= MEMBERS_PER_TRIM
if has_written and is_trim_due then
  trim_seen()
end
return calls == 1 and replies[1] or replies
