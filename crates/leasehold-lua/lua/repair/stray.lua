--[[
Reads or removes a stray key, on a node that imports its slot. Such a node runs a script only if it has one key.

KEYS[1]   hash_key  hash: a queue's `:jobs`, or any key for `unlink`
ARGV[1]   action    text: `count`, `scan`, `read` or `unlink`
ARGV[2…]  words     text: the cursor for `scan`, or the fields for `read`

returns {jobs}                    for `count`
returns a page of lib/job_scan    for `scan`
returns {value…}                  for `read`: the first of those jobs, up to a page
returns {keys}                    for `unlink`
]]
local hash_key = KEYS[1]
local action = ARGV[1]
local words = ARGV

--#include job_scan

if action == 'count' then return { redis.call('HLEN', hash_key) } end
if action == 'unlink' then return { redis.call('UNLINK', hash_key) } end
if action == 'scan' then return page_of_jobs(hash_key, words[2], function() return true end) end

local values = {}
local bytes = 0
for at = 2, #words do
  local value = redis.call('HGET', hash_key, words[at])
  if not value then break end
  values[#values + 1] = value
  bytes = bytes + #value
  if bytes >= BYTES_PER_PAGE then break end
end
return values
