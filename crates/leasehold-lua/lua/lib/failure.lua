-- Turns an error that `pcall` has caught into the reply of one call. As the server itself reports it: first a code, and
-- at the end that a script was running.
local function failure(caught)
  local problem = type(caught) == 'table' and caught.err or caught
  return { err = (string.find(problem, '^%u+ ') and '' or 'ERR ') .. problem .. ' script: group' }
end
