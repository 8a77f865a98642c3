--[[
Sets a key that expires within seconds, for another connection to look for. Unlike a plain SET, it works on a full server.

KEYS[1]  mark  string

returns 1
]]
local mark = KEYS[1]

redis.call('DEL', mark) -- Redis checks `maxmemory` only until a script's first write.
redis.call('SET', mark, '1', 'PX', '5000')
return 1
