-- Runs a script, and refuses either its command with the number REFUSED, or all its commands with that name.
-- Returns the names of its commands, how many were refused, and its reply.
local server, names, refusals = redis, {}, 0
local redis = {}

function redis.pcall(name, ...)
  names[#names + 1] = name
  if name ~= 'REFUSED' and tostring(#names) ~= 'REFUSED' then return server.pcall(name, ...) end
  refusals = refusals + 1
  return { err = 'NOPERM ' .. name }
end

function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end

local has_ended, reply = pcall(function()
  --#script
end)
return { table.concat(names, ' '), refusals, has_ended and reply or { err = reply.err .. ' script: test' } }
