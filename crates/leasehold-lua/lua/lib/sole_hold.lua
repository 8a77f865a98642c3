-- Short paths release a permit only if its owner has no other, because then its entries in the notes can simply be
-- removed. lib/shares and lib/semaphore describe the keys.
--#include clock

-- Returns the field of the notes that probably lists the id, and its permits. Usually an id begins with its owner.
local function guess_field(id)
  local uuid, weight = string.match(id, '^([^|]*)|%d+|(%d+)|')
  return '=' .. uuid, weight
end

-- Returns the field of the id's owner, if that lists only this id. `list` is the value of the guessed `field`.
local function sole_field(notes, id, field, list)
  if not list then
    local owner = string.match(redis.call('HGET', notes, id) or '', '^%d+|%d+|([^|]*)|')
    field = owner and '=' .. owner
    list = field and redis.call('HGET', notes, field)
  end
  return list and string.byte(list) == 0x91 and string.find(list, id, 1, true) and field -- msgpack for a list of one
end

-- Removes these ids, and leaves `used` permits in use. It has to be the first write: a replica refuses ZREM, while a
-- full server accepts it, and then the later writes too.
local function end_holds(holds, used, ...)
  if used == 0 then return redis.call('ZREM', holds, '#u', ...) end
  redis.call('ZREM', holds, ...)
  redis.call('ZADD', holds, text(used), '#u')
end
