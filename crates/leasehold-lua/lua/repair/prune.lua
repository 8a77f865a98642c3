--[[
Removes the members that stand for nothing from a page of an index. It is a step of lib/repair_step.

ARGV[3]  index   number: the place of `:due`, `:oldest` or `:failed` in KEYS
ARGV[4]  score   number: the cursor of the previous page, or 0
ARGV[5]  member  text: the rest of that cursor

returns {members read, score, member}   the cursor of the next page, whose member is empty after the last one
]]
local index = tonumber(ARGV[3])
local score = ARGV[4]
local member = ARGV[5]

--#include repair_step
--#include page

local PAGE_MEMBERS = 256

local bytes = 0

local function has_entry(key)
  return redis.call('HEXISTS', entries_key, key) == 1
end

local function has_failed(field)
  local number, key = string.match(field, NUMBER_AND_KEY)
  if not number then return false end
  local entry = read_entry(key)
  if entry and entry.head == number then return entry.error ~= '' end
  local job = read_job(key, number)
  bytes = bytes + (job and #job.payload or 0)
  return job and job.error ~= ''
end

allow_writes()
local refusal = begin_step()
if refusal then return refusal end

local belongs = KEYS[index] == failed_key and has_failed or has_entry
local page = page_after(KEYS[index], score, member, PAGE_MEMBERS)
local count = 0
for at = 1, #page, 2 do
  if not belongs(page[at]) then
    redis.call('ZREM', KEYS[index], page[at])
  end
  count = count + 1
  if count == PAGE_MEMBERS or bytes >= STEP_BYTES then return { count, text(page[at + 1] + 0), page[at] } end
end
return { count, 0, '' }
