--[[
Renews many holds in one call. One that was lost, or whose key has a wrong type, does not affect the others. Never
creates a hold and never shortens one (I4).

KEYS[1…]  keys      three for each element: holds (zset), gone (zset), notes (hash)
ARGV[1…]  elements  two for each element: id, lease_ms

returns {now_us, …}   and for each element: RENEWED, left_ms, token; or NOT_HELD, why; or FAILED, the text of the error
]]
local keys, elements = KEYS, ARGV

--#include rwlock
--#include renew

return renew_all(RwLock, keys, elements)
