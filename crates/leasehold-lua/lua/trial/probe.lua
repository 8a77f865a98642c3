--[[
Finds out whether the server is new enough, and sends a message in the way in which lib/settle sends a grant. Changes
nothing.

KEYS[1]  queue    zset: decides where the script runs, and need not exist
ARGV[1]  inbox    text: the channel
ARGV[2]  message  text

returns {old, unsent}   the error of a command that came with Redis 6.2; why no message was sent. Each may be empty
]]
local queue = KEYS[1]
local inbox, message = ARGV[1], ARGV[2]

local function refusal(reply) return type(reply) == 'table' and reply.err or '' end

local old = refusal(redis.pcall('ZMSCORE', queue, 'nobody'))
if redis.pcall('PUBSUB', 'NUMSUB', inbox)[2] == 0 then return { old, 'they do not see the subscription' } end
return { old, refusal(redis.pcall('PUBLISH', inbox, message)) }
