--[[
Returns since when this server has been a master that has lost nothing and gained no replica (I24). Its history is made
of the fields of INFO that such an event changes. The marker remembers it, and when it was first seen.

KEYS[1]  marker        hash: history, since (µs), and the two numbers below. For operators, perhaps also the cause of
                       this marker, and when the first of those began that it has closely followed (µs)
ARGV[1]  servers       number: the master and all its replicas
ARGV[2]  lease_ms      number: the longest lease
ARGV[3]  life_ms       number: how long a new marker lasts
ARGV[4]  seen_history  optional: the marker that the caller has seen last. If that is lost, this still shows the cause
ARGV[5]  seen_since    optional
ARGV[6]  seen_first    optional

returns {now_us, code, …}   0, since_us, replicas, attachments, first_us, cause, history; 1, the field that INFO lacks;
                            2 in a cluster; 3, replicas if there are too many; 4, servers, lease_ms if the marker has
                            other numbers
]]
local marker = KEYS[1]
local servers, lease_ms, life_ms = ARGV[1], ARGV[2], ARGV[3]
local seen_history, seen_since, seen_first = ARGV[4], ARGV[5], ARGV[6]

--#include clock

local SINCE, HIDDEN, CLUSTER, CROWDED, OTHER_NUMBERS = 0, 1, 2, 3, 4
local HISTORY = 'role run_id master_replid evicted_keys sync_full sync_partial_ok'
-- A replica reports every second, and INFO counts whole seconds.
local LONGEST_LAG = 2

-- Servers before 7.0 take one section at a time.
local info = redis.call('INFO', 'server') .. redis.call('INFO', 'replication') .. redis.call('INFO', 'stats')

local function field(name)
  local _, last = string.find(info, '\n' .. name .. ':', 1, true)
  return last and string.match(info, '^%w+', last + 1)
end

-- The master lists a dead link until it times out. A backup has no port, and acknowledges nothing.
local function is_in_service(link)
  local state, lag = string.match(link, ',state=([^,]*)'), string.match(link, ',lag=(%d+)')
  local is_backup = string.find(link, ',port=0,', 1, true) and string.find(link, ',offset=0,', 1, true)
  return (state or 'online') == 'online' and tonumber(lag or 0) <= LONGEST_LAG and not is_backup
end

-- Why the history differs from an earlier one, or '' if that is unknown.
local function cause_since(old_history, old_since)
  local old_value, changed = string.gmatch(old_history, '%S+'), {}
  for name in string.gmatch(HISTORY, '%S+') do changed[name] = old_value() ~= field(name) end
  -- A promoted replica keeps the id of its former master. So may a master that restarts, but it is younger than the marker.
  local has_followed = changed.master_replid and string.find(field('master_replid2') or '', '[^0]')
  local uptime = tonumber(field('uptime_in_seconds') or '')
  local is_younger = uptime and now_us - (uptime + 1) * 1000000 > old_since
  if changed.run_id and (is_younger or not has_followed) then return 'restart' end
  if has_followed then return 'promotion' end
  if changed.evicted_keys then return 'eviction' end
  return (changed.sync_full or changed.sync_partial_ok) and 'replica' or ''
end

local history = ''
for name in string.gmatch(HISTORY, '%S+') do
  local value = field(name)
  if not value then return { now_text, HIDDEN, name } end
  history = history .. value .. ' '
end
local replicas = tonumber(field('connected_slaves') or '')
if not replicas then return { now_text, HIDDEN, 'connected_slaves' } end
local counted = {}
for link, address in string.gmatch(info, '\nslave%d+:((ip=[^,]*,port=%d+)[^\r\n]*)') do
  if not counted[address] and is_in_service(link) then counted[address] = true else replicas = replicas - 1 end
end

if field('role') ~= 'master' then return { err = 'READONLY a replica confirms no lock' } end
if (field('redis_mode') or field('server_mode')) == 'cluster' then return { now_text, CLUSTER } end

local known = redis.call('HMGET', marker, 'history', 'since', 'servers', 'lease', 'cause', 'first')
if known[3] and (known[3] ~= servers or known[4] ~= lease_ms) then
  return { now_text, OTHER_NUMBERS, tonumber(known[3]) or 0, tonumber(known[4] or '') or 0 }
end
-- Too many replicas delay no new marker. But numbers that have never been right must not become binding.
local crowded = replicas >= tonumber(servers) and { now_text, CROWDED, replicas }
if crowded and not known[3] then return crowded end

local function reply(since_us, first_us, cause)
  local attachments = field('sync_full') + field('sync_partial_ok')
  return crowded or { now_text, SINCE, text(since_us), replicas, text(attachments), text(first_us), cause, history }
end

-- A beginning in the future means that the clock was set back.
local since, first = tonumber(known[2] or ''), tonumber(known[6] or '')
if known[1] == history and since and since <= now_us then return reply(since, first or since, known[5] or '') end

local old_history = known[1]
if not old_history then
  old_history, since, first = seen_history, tonumber(seen_since or ''), tonumber(seen_first or '')
end
local cause = old_history and since and cause_since(old_history, since) or ''
-- One and a half leases, because an idle session notices a change up to a third of a lease late.
local follows_closely = since and now_us >= since and now_us - since < lease_ms * 1500
first = follows_closely and (first or since) or now_us

redis.call('DEL', marker) -- after a first write, a full server allows the next ones
redis.call('HSET', marker, 'history', history, 'since', now_text, 'servers', servers, 'lease', lease_ms,
  'cause', cause, 'first', text(first))
redis.call('PEXPIRE', marker, life_ms)
return reply(now_us, first, cause)
