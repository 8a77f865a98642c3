--[[
Lists mutexes that have one hold and no waiter. This *glance* is the short path of operator/list. Reads only.

KEYS[1…]  keys  holds (hash) of each mutex, and then queue (zset) of each

returns {now_us, id, entry, …}   for each mutex; an empty entry if it is not like that
An entry is as it is stored: deadline_ms|since_ms|note. It may have expired.
]]
local keys = KEYS

--#include clock

local locks = #keys / 2
local has_queues = redis.call('EXISTS', unpack(keys, locks + 1)) > 0

local reply = { now_text }
for at = 1, locks do
  local fields, id, entry = redis.pcall('HGETALL', keys[at]), nil, ''
  if #fields == 6 and not (has_queues and redis.call('EXISTS', keys[locks + at]) == 1) then
    for i = 1, 5, 2 do
      local field = fields[i]
      if field ~= 'owner' and field ~= 'token' then id, entry = field, id and '' or fields[i + 1] end
    end
  end
  reply[2 * at], reply[2 * at + 1] = id or '', entry
end
return reply
