--[[
Renews many holds in one call. One that was lost, or whose key has a wrong type, does not affect the others. Never
creates a hold and never shortens one (I4).

KEYS[1…]  keys      two for each element: holds (hash), gone (zset)
ARGV[1…]  elements  two for each element: id, lease_ms

returns {now_us, code, value, …}   for each element: 1, left_ms, token renewed; 0, why not held (0 no hold, 1 another holder, 2 forced away); 3, error text
]]
local keys, elements = KEYS, ARGV

--#include clock

-- As in lib/release: a replica answers READONLY instead of a false "not held", and at maxmemory the writes below stay
-- allowed. A key of a wrong type fails only its own element.
local opening = redis.pcall('ZREMRANGEBYRANK', keys[2], 0, -10001)
if type(opening) == 'table' and not string.find(opening.err, 'WRONGTYPE') then return opening end

local function why_not_held(holds, gone, id, cooling)
  local forced = redis.pcall('ZSCORE', gone, 'forced|' .. id)
  if forced and type(forced) ~= 'table' then return 2 end
  return (not cooling and redis.call('EXISTS', holds) == 1) and 1 or 0
end

local function renew(holds, gone, id, lease_ms)
  local found = redis.pcall('HMGET', holds, id, 'cooling', 'token')
  if found.err then return 3, found.err end
  local deadline, rest = string.match(found[1] or '', '^(%d+)(|.*)$')
  deadline = tonumber(deadline)
  if not deadline or deadline <= now_ms or found[2] then return 0, why_not_held(holds, gone, id, found[2]) end
  local wanted = now_ms + lease_ms
  if wanted > deadline then
    redis.call('HSET', holds, id, text(wanted) .. rest)
    if redis.call('PTTL', holds) < lease_ms then redis.call('PEXPIREAT', holds, text(wanted)) end
    deadline = wanted
  end
  return 1, deadline - now_ms, found[3]
end

local reply = { now_text }
for i = 1, #elements, 2 do
  local code, value, minted = renew(keys[i], keys[i + 1], elements[i], tonumber(elements[i + 1]))
  reply[#reply + 1], reply[#reply + 2], reply[#reply + 3] = code, value, minted
end
return reply
