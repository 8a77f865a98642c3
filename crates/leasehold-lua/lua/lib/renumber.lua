-- Gives stored jobs other numbers.
--#include backlog

-- Numbers follow the clock in microseconds, so no key has enough jobs to span this.
local NUMBER_GAP = 1e13

local function is_stored(key, number)
  return redis.call('HEXISTS', jobs_key, field_of(key, number)) == 1
end

-- Whether the entry, if there is one, counts this number among its jobs.
local function is_listed(entry, number)
  return entry and number + 0 >= entry.head + 0 and number + 0 < entry.tail + 0
end

local function renumber(key, from, to)
  local value = redis.call('HGET', jobs_key, field_of(key, from))
  redis.call('HSET', jobs_key, field_of(key, to), value)
  redis.call('HDEL', jobs_key, field_of(key, from))
end

-- An unused number far below `number`, and below the entry. Neighbours stay neighbours, so the search is short.
local function spare_number(key, number, entry)
  repeat
    assert(number + 0 > NUMBER_GAP, 'no number is left for a job')
    number = text(number - NUMBER_GAP)
  until number + 0 < entry.head + 0 and not is_stored(key, number)
  return number
end

-- A dead letter has to stay below the first job of its key. Otherwise a worker would run it, or a push overwrite it.
local function move_dead_letter(key, number, job, entry)
  local spare = spare_number(key, number, entry)
  local failed_at = redis.call('ZSCORE', failed_key, field_of(key, number)) or job.pushed
  renumber(key, number, spare)
  redis.call('ZADD', failed_key, failed_at, field_of(key, spare))
  redis.call('ZREM', failed_key, field_of(key, number))
end
