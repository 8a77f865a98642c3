--[[
Adds a job to the end of its key. Its keys are those of lib/queue_keys.

ARGV[1]  key         text: the job key
ARGV[2]  call        text: id of this call and its copies
ARGV[3]  id          text: the user's id of the job, or empty
ARGV[4]  id_ms       number: how long that id is remembered
ARGV[5]  most_bytes  number: limit of the backlog
ARGV[6]  payload     bytes

returns {ADDED} or {KNOWN}, or one of the refusals {KEY_FULL}, {BACKLOG_FULL} and {TOO_MANY_IDS}, which change nothing
]]
local key, call, id, id_ms, most_bytes, payload = ARGV[1], ARGV[2], ARGV[3], ARGV[4], tonumber(ARGV[5]), ARGV[6]

--#include append
--#include seen

local KNOWN, ADDED, TOO_MANY_IDS = 0, 1, 4
local MOST_SEEN = 2000000
local PUSHES_PER_TRIM = 64

local answer = earlier_answer(call)
if answer then return { answer } end

answer = ADDED
if id ~= '' and still_counts(redis.call('ZSCORE', seen_key, id_member(key, id))) then
  --#include backlog
  -- During a clear, the id may be that of a job that will never run.
  local entry = read_entry(key)
  if not (entry and is_cleared(entry)) then answer = KNOWN end
end

local seen_count = redis.call('ZCARD', seen_key)
local is_crowded = seen_count >= MOST_SEEN and seen_count * JOB_OVERHEAD_BYTES >= most_bytes
if is_crowded and still_counts(redis.call('ZRANGE', seen_key, '0', '0', 'WITHSCORES')[2]) then
  return { answer == KNOWN and KNOWN or TOO_MANY_IDS }
end

if answer == ADDED then
  local id_until = id == '' and '0' or text(now_us + id_ms * 1000)
  local refusal = append(key, id == '' and call or id, id_until, '', payload, most_bytes)
  if refusal then return { refusal } end
  if id ~= '' then remember(id_member(key, id), id_ms + 0) end
end
local reply = remember_answer(call, answer)
-- Trimming comes last, because a full server would accept any write after it. A push adds up to two members.
if is_crowded or seen_count % PUSHES_PER_TRIM < 2 then trim_seen() end
return reply
