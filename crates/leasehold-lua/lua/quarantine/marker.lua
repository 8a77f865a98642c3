--[[
Returns since when this server has been a master that has lost nothing and gained no replica (I24). Its history is made
of the fields of INFO that such an event changes. The marker remembers it, and when it was first seen.

KEYS[1]  marker    hash: history, since (µs), and the two numbers below
ARGV[1]  servers   number: the master and all its replicas
ARGV[2]  lease_ms  number: the longest lease
ARGV[3]  life_ms   number: how long a new marker lasts

returns {now_us, code, …}   0, since_us, replicas; 1, the field that INFO lacks; 2 in a cluster; 3, replicas if there are
                            too many; 4, servers, lease_ms if the marker has other numbers
]]
local marker = KEYS[1]
local servers, lease_ms, life_ms = ARGV[1], ARGV[2], ARGV[3]

--#include clock

local SINCE, HIDDEN, CLUSTER, CROWDED, OTHER_NUMBERS = 0, 1, 2, 3, 4

-- Servers before 7.0 take one section at a time.
local info = redis.call('INFO', 'server') .. redis.call('INFO', 'replication') .. redis.call('INFO', 'stats')

local function field(name)
  local _, last = string.find(info, '\n' .. name .. ':', 1, true)
  return last and string.match(info, '^%w+', last + 1)
end

local history = ''
for name in string.gmatch('role run_id master_replid evicted_keys sync_full sync_partial_ok', '%S+') do
  local value = field(name)
  if not value then return { now_text, HIDDEN, name } end
  history = history .. value .. ' '
end
local replicas = tonumber(field('connected_slaves') or '')
if not replicas then return { now_text, HIDDEN, 'connected_slaves' } end
-- A replica that has connected again is listed twice until its dead link times out.
local seen = {}
for address in string.gmatch(info, '\nslave%d+:(ip=[^,]*,port=%d+)') do
  if seen[address] then replicas = replicas - 1 end
  seen[address] = true
end

if field('role') ~= 'master' then return { err = 'READONLY a replica confirms no lock' } end
if (field('redis_mode') or field('server_mode')) == 'cluster' then return { now_text, CLUSTER } end
if replicas >= tonumber(servers) then return { now_text, CROWDED, replicas } end

local known = redis.call('HMGET', marker, 'history', 'since', 'servers', 'lease')
if known[3] and (known[3] ~= servers or known[4] ~= lease_ms) then
  return { now_text, OTHER_NUMBERS, tonumber(known[3]) or 0, tonumber(known[4] or '') or 0 }
end
-- A beginning in the future means that the clock was set back.
local since = tonumber(known[2] or '')
if known[1] == history and since and since <= now_us then return { now_text, SINCE, text(since), replicas } end

redis.call('DEL', marker) -- after a first write, a full server allows the next ones
redis.call('HSET', marker, 'history', history, 'since', now_text, 'servers', servers, 'lease', lease_ms)
redis.call('PEXPIRE', marker, life_ms)
return { now_text, SINCE, now_text, replicas }
