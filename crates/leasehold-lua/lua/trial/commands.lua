--[[
Calls each command that the scripts use for their keys, including those that only rare situations need. None of these
calls creates the key. HSET would, and every trial of a lock needs it anyway.

KEYS[1]  holds  a key that does not exist

returns {command, error, …}   for each command that fails
]]
local holds = KEYS[1]

local failed = {}
local function try(command, ...)
  local reply = redis.pcall(command, holds, ...)
  if type(reply) == 'table' and reply.err then failed[#failed + 1], failed[#failed + 2] = command, reply.err end
end

for command in string.gmatch('EXISTS DEL PTTL GET HGETALL HLEN ZCARD', '%S+') do try(command) end
for command in string.gmatch('PEXPIRE PEXPIREAT HGET HMGET HDEL HEXISTS ZREM ZRANK ZSCORE ZMSCORE ZRANDMEMBER', '%S+') do
  try(command, '1')
end
for command in string.gmatch('ZRANGE ZREMRANGEBYRANK ZCOUNT ZRANGEBYSCORE', '%S+') do try(command, '0', '1') end
try('SET', '1', 'XX')
try('ZADD', 'XX', '1', '1')
return failed
