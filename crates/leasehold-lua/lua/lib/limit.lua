-- Decides the limit of a semaphore, and remembers where it comes from (I22).
-- All other code obeys only #l in `lock.holds`. The rest is in two fields of `lock.notes`:
--   #           limit|bound|is_set|ends_ms|review_ms
--   #processes  number, inbox, seen_ms and is_current of each process, packed
-- If is_set is 1, `set_limit` has stored `bound`, and that is the limit. Otherwise the limit is the lowest number of the
-- processes, but at most `bound`: a limit of unknown origin, or 0 if there is none. `limit` and `ends_ms` are #l and the
-- expiry of `holds` as this code left them. It notices by `limit` when other code has stored one. 0.1.8 also takes an
-- expiry for such a sign, if that is later than `ends_ms` and more than eight days ahead.
--#include clock
--#include ids
--#include pause
--#include limit_format
local KEPT_MS, UNUSED_MS = 60000, 3600000

local function read_origin(lock)
  local limit = tonumber(redis.call('ZSCORE', lock.holds, '#l') or 0)
  local ends_ms = now_ms + redis.call('PTTL', lock.holds)
  local found = redis.call('HMGET', lock.notes, '#', '#processes')
  local origin = { limit = limit, ends_ms = ends_ms, bound = limit, review_ms = 0, processes = {} }
  if limit == 0 then return origin end
  local fields = found[2] and cmsgpack.unpack(found[2]) or {}
  for i = 1, #fields, 4 do
    origin.processes[#origin.processes + 1] = {
      number = tonumber(fields[i]), inbox = fields[i + 1], seen_ms = tonumber(fields[i + 2]),
      is_current = fields[i + 3] == '1',
    }
  end
  local left, bound, is_set, _, review_ms = string.match(found[1] or '', ORIGIN)
  if tonumber(left) ~= limit then return origin end
  origin.bound, origin.is_set, origin.review_ms = tonumber(bound), is_set == '1', tonumber(review_ms)
  return origin
end

-- Forgets the numbers of processes that have neither called nor been connected for a minute. If the user may not ask
-- for subscribers, only calls count.
local function review(origin)
  local live = {}
  for _, process in ipairs(origin.processes) do
    if process.is_current and (redis.pcall('PUBSUB', 'NUMSUB', process.inbox)[2] or 0) > 0 then
      process.seen_ms = now_ms
    elseif process.is_current and process.seen_ms >= origin.review_ms - REVIEW_MS then
      -- It was there at the last review. That may be long ago, and it may have lost its connection only a moment ago.
      process.seen_ms = math.max(process.seen_ms, now_ms - REVIEW_MS)
    end
    if process.seen_ms + KEPT_MS > now_ms then live[#live + 1] = process end
  end
  origin.processes, origin.review_ms = live, now_ms + REVIEW_MS
end

-- Notes that a process has called with this number. Another number that it used before ends like that of a process that
-- is gone. Returns whether there is anything to store: a process that keeps calling causes one write in 10 s.
local function count_in(processes, number, inbox)
  local has_news, own, least = false, nil, nil
  for _, process in ipairs(processes) do
    if process.inbox == inbox then
      local is_current = process.number == number
      has_news = has_news or process.is_current ~= is_current
      process.is_current, own = is_current, is_current and process or own
    end
    local is_older = least and process.number == least.number and process.seen_ms < least.seen_ms
    if not least or process.number > least.number or is_older then least = process end
  end
  -- I18: in a full list, it can only replace the entry that matters least, so the lowest number is always in it.
  if not own and #processes < MOST_PROCESSES then
    own = {}
    processes[#processes + 1] = own
  end
  own = own or least
  local is_recent = own.number == number and own.seen_ms + REVIEW_MS > now_ms
  if is_recent or (own.number or number) < number then return has_news end
  own.number, own.inbox, own.seen_ms, own.is_current = number, inbox, now_ms, true
  return true
end

-- Puts the limit in force, and stores its origin. `fallback` applies if nothing else does. Both keys then last at least
-- until `least_ms` (I17).
local function store(lock, origin, fallback, least_ms)
  local lowest, fields = nil, {}
  for i, process in ipairs(origin.processes) do
    lowest = math.min(lowest or process.number, process.number)
    fields[4 * i - 3], fields[4 * i - 2] = text(process.number), process.inbox
    fields[4 * i - 1], fields[4 * i] = text(process.seen_ms), process.is_current and '1' or '0'
  end
  -- Idle processes must not be forgotten in a short pause. But a lower limit of unknown origin ends when it would
  -- without them.
  local is_lowest = lowest and not origin.is_set and (origin.bound == 0 or lowest <= origin.bound)
  local limit = (is_lowest and lowest) or (origin.bound > 0 and origin.bound) or fallback
  check_limit(lock, limit)
  local ends_ms = math.max(least_ms, now_ms + (is_lowest and UNUSED_MS or KEPT_MS))
  -- As in `set_up`: without a limit, the notes are those of permits that Redis has lost.
  if origin.limit == 0 and redis.call('HLEN', lock.notes) > 0 then redis.call('DEL', lock.notes) end
  local head = { text(limit), text(origin.bound), origin.is_set and '1' or '0', text(ends_ms), text(origin.review_ms) }
  redis.call('HSET', lock.notes, '#', table.concat(head, '|'), '#processes', cmsgpack.pack(fields))
  redis.call('PEXPIREAT', lock.notes, text(ends_ms))
  redis.call('ZADD', lock.holds, text(limit), '#l')
  if ends_ms ~= origin.ends_ms then redis.call('PEXPIREAT', lock.holds, text(ends_ms)) end
  lock.limit = nil -- what the kind has read is out of date
  return limit
end

-- Counts the number of the process that an acquisition belongs to. Returns whether the limit has changed.
local function follow(lock, number, acquisition)
  local origin = read_origin(lock)
  local is_due = origin.review_ms <= now_ms or origin.review_ms > now_ms + REVIEW_MS -- or the clock was set back
  if is_due then review(origin) end
  local has_news = count_in(origin.processes, number, inbox_of(acquisition))
  return (is_due or has_news) and store(lock, origin, number, origin.ends_ms) ~= origin.limit
end
