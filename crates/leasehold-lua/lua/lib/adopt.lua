-- Notifies the former holders after an adoption.
-- I6: the first mark refuses late copies of the calls that acquired these holds. The second one is for a former holder
-- that releases or renews before the message reaches it: it says why the hold is gone.
--#include codes
--#include marks

local function replaced(lock, ids)
  for _, id in ipairs(ids) do
    mark(lock, id)
    mark(lock, 'adopted|' .. id)
    notify_id(id, WAS_ADOPTED)
  end
end
