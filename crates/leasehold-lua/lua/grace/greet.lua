--[[
Returns which incarnation of a master this is, and for how long it still grants nothing (I30). The first call that an
incarnation gets begins its marker. The grace can grow while it lasts, but never begins again.

KEYS[1]  marker      hash: see "The marker" in PROTOCOL.md
ARGV[1]  seen        text: the id that this address has last shown to the caller, or empty
ARGV[2]  seen_epoch  number: the epoch of that incarnation
ARGV[3]  anchor      number: the epoch of the last incarnation that has confirmed the caller's holds, or 0
ARGV[4]  is_repeat   number: 1 if `seen` came over this connection
ARGV[5]  wish        text: `more` time to reclaim; `waive` the grace of `seen`; `end` any grace; or empty
ARGV[6]  offered     text: a witness that this process knows, or empty
ARGV[7]  replaces    text: the marker's witness when the caller chose `offered`

returns {1, id, is_seen, epoch, parent, now_ms, ends_ms, left_ms}
returns {0, stored, candidate}   the user may not run INFO: call again with a witness, and try `candidate` first
]]
local marker = KEYS[1]
local seen, seen_epoch, anchor = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])
local is_repeat, wish, offered, replaces = tonumber(ARGV[4]), ARGV[5], ARGV[6], ARGV[7]

--#include clock

-- A server that has restarted empty looks like a new one, until a former session calls. Those try every 250 ms.
local ROLL_CALL_MS, YOUNG_S = 400, 30
-- Each former session gets STRAGGLER_MS, so the grace of a large fleet grows. A session gives up soon after LONGEST_MS.
local GRACE_MS, STRAGGLER_MS, LONGEST_MS = 3000, 1000, 9000
local DAY_MS = 86400000
local FIELDS = { 'run', 'witness', 'heap', 'epoch', 'parent', 'began', 'ends', 'open' }

redis.call('HDEL', marker, '') -- A read-only replica refuses this. After it, a full server refuses no write.

local function section(name)
  if select(2, pcall(redis.acl_check_cmd, 'INFO', name)) == false then return '' end -- keeps the ACL LOG clean
  local lines = redis.pcall('INFO', name)
  return type(lines) == 'string' and lines or ''
end
local info = section('server') .. section('replication') -- Servers before 7.0 take one section at a time.
local function field(name)
  local _, last = string.find(info, '\n' .. name .. ':', 1, true)
  return last and string.match(info, '^%w+', last + 1)
end
if (field('role') or 'master') ~= 'master' then return { err = 'READONLY only a master grants locks and stores jobs' } end

local stored, found = redis.call('HMGET', marker, unpack(FIELDS)), {}
for i, name in ipairs(FIELDS) do found[name] = stored[i] or '' end
local found_epoch = tonumber(found.epoch)

-- Where the interpreter is in memory. Another address shows another process, but the same address proves nothing.
local heap = string.match(tostring(redis), '%w+$')

-- Each of these returns the id, whether it is that of `seen`, and whether the marker belongs to this incarnation.
local function by_info()
  -- A restart changes the first, and a promotion the second. Unlike `master_replid`, it stays when a replica attaches.
  local run, former = field('run_id'), field('master_replid2') or ''
  local id = (run or field('process_id') or '') .. ' ' .. former
  -- A master that frees its backlog forgets whom it has followed. A promotion never leaves zeros.
  for _, known in ipairs(run and not string.find(former, '[^0]') and { seen, found.run } or {}) do
    if string.sub(known, 1, #run + 1) == run .. ' ' then id = known end
  end
  local is_seen = id == seen and (run ~= nil or found_epoch == seen_epoch)
  return id, is_seen, found.run == id or (found.run == '' and found.heap == heap)
end

local candidate = found.witness ~= '' and found.witness or string.match(seen, '^%w*')
local function by_witness()
  local witness, is_ours = candidate, found.heap == heap
  -- Redis may evict a witness, but an open connection still leads to the same process.
  if is_repeat == 1 and string.match(seen, '%w*$') == heap and (is_ours or not found_epoch) then
    return witness .. ' ' .. heap, true, is_ours
  end
  if offered == '' then return nil end
  if found.witness == replaces or found.witness == '' then witness = offered end
  local id = witness .. ' ' .. heap
  return id, id == seen, is_ours and (found.witness == witness or found.witness == '')
end

local id, is_seen, is_current = (info ~= '' and by_info or by_witness)()
if not id then return { 0, found.witness, candidate } end
local is_returning = anchor > 0 and not is_seen

local function new_marker()
  local new = { run = '', witness = '', heap = heap, parent = 0, began = now_ms, ends = now_ms, open = '0' }
  if is_seen then -- The marker is lost, or has come with a hash slot.
    new.epoch = seen_epoch
    return new
  end
  new.epoch = math.max(now_ms, (found_epoch or 0) + 1, anchor + 1)
  new.parent = found.open == '1' and found_epoch or tonumber(found.parent) or 0
  local may_be_evicted = info == '' and found.heap == heap
  if is_returning or (found_epoch and not may_be_evicted) then
    new.ends = now_ms + GRACE_MS
  elseif info == '' or tonumber(field('uptime_in_seconds') or YOUNG_S) < YOUNG_S then
    new.ends = now_ms + ROLL_CALL_MS
  end
  return new
end

local state = found
if not (found_epoch and is_current) or (is_returning and found_epoch == anchor) then state = new_marker() end
local parent, began, ends = tonumber(state.parent) or 0, tonumber(state.began) or 0, tonumber(state.ends) or 0
if is_returning and anchor ~= tonumber(state.epoch) then parent = math.max(parent, anchor) end

-- A beginning in the future means that the clock was set back.
if state.open ~= '1' and (wish == 'end' or (wish == 'waive' and is_seen) or began > now_ms) then
  ends = math.min(ends, now_ms)
end
local is_open = state.open == '1' or ends <= now_ms
if not is_open and (is_returning or wish == 'more') then
  ends = math.max(ends, began + GRACE_MS, math.min(now_ms + STRAGGLER_MS, began + LONGEST_MS))
end

local values = {
  run = info ~= '' and id or state.run, witness = info == '' and string.match(id, '^%w*') or state.witness,
  heap = state.heap, epoch = text(state.epoch + 0), parent = text(parent), began = text(began), ends = text(ends),
  open = is_open and '1' or '0',
}
-- A heartbeat usually writes nothing.
local changes = {}
for i, name in ipairs(FIELDS) do
  if values[name] ~= stored[i] then changes[#changes + 1], changes[#changes + 2] = name, values[name] end
end
if changes[1] then redis.call('HSET', marker, unpack(changes)) end
if redis.call('PTTL', marker) < 31 * DAY_MS then redis.call('PEXPIRE', marker, text(32 * DAY_MS)) end
return { 1, id, is_seen and 1 or 0, values.epoch, values.parent, since_text, values.ends, is_open and 0 or ends - now_ms }
