-- Runs the general path for the calls of a group that are left.
--#include failure
--#include group

-- Answers them with `run(at, call)`, and returns the reply of the script.
local function each_call(group, run)
  return each_lock(group, function(at, first, last)
    for call = first, last do group.replies[call] = run(at, call) end
  end)
end

-- The same for acquires. Redis checks `maxmemory` only until a script's first write, and the general path may begin with
-- one that frees memory. So a group asks first, by a write that changes nothing, and a full server refuses all of it.
local function each_acquire(group, run)
  local _, queue = keys_of(group, 1)
  local probe = group.calls > 1 and redis.pcall('ZADD', queue, 'XX', '0', '')
  local is_full = type(probe) == 'table' and string.find(probe.err, 'OOM ', 1, true)
  return each_call(group, is_full and function() return failure(probe) end or run)
end
