-- An id is uuid|lease_ms|share|inbox, so that any client's call can grant the lock to this waiter. The share is w
-- (excludes all others), p (the same, but it passes from task to task), r (reads) or a number of permits.
local function split_id(id)
  local uuid, lease, share, inbox = string.match(id, '^([^|]*)|(%d+)|(%w+)|(.*)')
  return uuid, (lease or 0) + 0, share, inbox
end

local function share_of(id) return string.match(id, '^[^|]*|%d+|(%w+)|') end
local function inbox_of(id) return string.match(id, '^[^|]*|%d+|%w+|(.*)') end
