-- Scans `:jobs`, whatever the other keys of the queue say.
--#include hash_scan
--#include queue_format

-- Returns {cursor, fields read, job…} with the jobs for which `is_wanted(key, number, is_dead)` is true. A job is
-- {key, number, pushed, id, is_dead, bytes of its id, error and payload}. Fields of another format are left out.
local function page_of_jobs(hash_key, cursor, is_wanted)
  local reply = { cursor, 0 }
  local function visit(field, value)
    local number, key = string.match(field, NUMBER_AND_KEY)
    local pushed, _, _, _, id_length, error_length, _, id_at = string.match(value, JOB)
    local is_dead = error_length ~= '0'
    if number and pushed and is_wanted(key, number, is_dead) then
      local id = string.sub(value, id_at, id_at + id_length - 1)
      reply[#reply + 1] = { key, number, pushed, id, is_dead and 1 or 0, #value - id_at + 1 }
    end
    return #value
  end
  reply[1], reply[2] = scan_page(hash_key, cursor, visit)
  return reply
end
