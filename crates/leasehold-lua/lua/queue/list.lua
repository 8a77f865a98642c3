--[[
Returns a page of jobs. Its keys are those of lib/queue_keys.

ARGV[1]  which   text: `first`, the first job of each key; `failed`; `key`, the first job of the key `member`; or `jobs`,
                 the jobs of that key whose numbers are above `score`
ARGV[2]  score   number: the cursor of the previous page, or 0
ARGV[3]  member  text: the rest of that cursor

returns {now_us, score, member, job…}   the cursor of the next page, whose member is empty after the last one
A job is {score, key, number, jobs of its key, state, attempts, crashes, error, retry_at, pushed, id, payload}.
]]
local which = ARGV[1]
local score = ARGV[2]
local member = ARGV[3]

--#include backlog
--#include page

local PAGE_JOBS = 100
local PAGE_BYTES = 1000000

-- Without a `number`, it describes the key's first job. Also returns the size.
local function describe(listed, key, number)
  local entry = read_entry(key)
  number = number or entry and entry.head
  if not number then return nil, 0 end
  local job = read_job(key, number) or { pushed = now_text, attempts = 0, crashes = 0, id = '', error = '', payload = '' }
  local count = entry and text(entry.tail - entry.head) or 0
  -- The entry has the progress of its first job.
  local progress = job
  local state = which == 'jobs' and 'waiting' or 'dead'
  local retry_at = 0
  if entry and entry.head == number then
    progress = entry
    state = entry.state
    retry_at = entry.retry_at
  end
  local description = {
    listed, key, number, count, state, progress.attempts, progress.crashes, progress.error, retry_at,
    job.pushed, job.id, job.payload,
  }
  return description, size_of(key, job)
end

-- The next jobs of a key, in the form of a page of `:failed` whose scores are their numbers.
local function page_of_key(key)
  local entry = read_entry(key)
  local page = {}
  if not entry then return page end
  local first = math.max(entry.head + 0, score + 1)
  for number = first, math.min(first + PAGE_JOBS, entry.tail + 0) - 1 do
    page[#page + 1] = field_of(key, text(number))
    page[#page + 1] = number
  end
  return page
end

if which == 'key' then
  local job = describe(0, member)
  return { now_text, 0, '', job }
end

local reply = { now_text, 0, '' }
local bytes = 0
local page
if which == 'jobs' then
  page = page_of_key(member)
else
  page = page_after(which == 'failed' and failed_key or oldest_key, score, member, PAGE_JOBS)
end
for at = 1, #page, 2 do
  local listed = text(page[at + 1] + 0)
  local key = page[at]
  local number
  if which ~= 'first' then
    number, key = string.match(page[at], NUMBER_AND_KEY)
  end
  local job, size = describe(listed, key, number)
  reply[#reply + 1] = job
  bytes = bytes + size
  if bytes >= PAGE_BYTES or at + 1 == 2 * PAGE_JOBS then
    reply[2] = listed
    reply[3] = page[at]
    break
  end
end
return reply
