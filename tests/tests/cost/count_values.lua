-- Runs the script that replaces the marked line. Returns its reply, and the number of values that it has passed to
-- commands and got back from them.
local values = 0

local function counted(call)
  return function(...)
    local reply = call(...)
    values = values + select('#', ...) + (type(reply) == 'table' and #reply or 1)
    return reply
  end
end

local redis = { call = counted(redis.call), pcall = counted(redis.pcall) }

local function script()
--#script
end

return { script() or false, values }
