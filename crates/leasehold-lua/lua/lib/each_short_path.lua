-- Runs a short path for the calls of a group, and returns the reply of the script if that has answered all of them.
-- `answer` gets the three arguments of a call, and then its keys. It returns nil if the call is unusual. Then the later
-- calls for that lock are left too, so they keep their order.
--#include group

local function each_short_path(group, answer)
  return each_lock(group, function(at, first, last)
    for call = first, last do
      local id, owner, note = words_of(group, call)
      local reply = answer(id, owner, note, keys_of(group, at))
      if not reply then return end
      group.replies[call] = reply
    end
  end)
end
