-- Runs a group of calls, each as if it had been sent by itself. A lone call is a group of one. The calls of a lock are
-- adjacent and in order. `sizes` has a byte for each lock, 48 plus the number of its calls: '21' means two calls for
-- lock 1 and one for lock 2. `at` is the number of a lock. `keys` (KEYS) comes in columns: the first key of every lock,
-- then the second, and so on. `words` (ARGV) has `shared` arguments for all calls, then `columns` for each call, also
-- in columns. Defining functions takes a noticeable part of a script's time, so scripts try their first short path
-- before they include this piece, and may pass the `replies` that they have by then.
--#include failure

local function read_group(keys, words, sizes, shared, columns, replies)
  local calls = (#words - shared) / columns
  replies = replies or {}
  return { keys = keys, words = words, sizes = sizes, shared = shared, locks = #sizes, calls = calls, replies = replies }
end

local function keys_of(group, at)
  local keys, step = group.keys, group.locks
  return keys[at], keys[at + step], keys[at + 2 * step], keys[at + 3 * step], keys[at + 4 * step], keys[at + 5 * step]
end

local function words_of(group, call)
  local words, at, step = group.words, group.shared + call, group.calls
  return words[at], words[at + step], words[at + 2 * step]
end

-- Calls `run(at, first, last)` for each lock with unanswered calls. `run` answers any number of them, in order, in
-- `group.replies`. If it throws, the error answers the next call, and `run` gets the rest. Returns nil if calls remain
-- for the script's next path. Otherwise returns all replies, or just one for a lone call or if all are the same string.
local function each_lock(group, run)
  local replies, last = group.replies, 0
  if group.calls == 1 then
    if not replies[1] then run(1, 1, 1) end
    return replies[1]
  end
  local is_one_each, is_complete = group.calls == group.locks, true
  for at = 1, group.locks do
    local first = last + 1
    last = is_one_each and first or last + string.byte(group.sizes, at) - 48
    while not replies[last] do
      while replies[first] do first = first + 1 end
      local is_done, caught = pcall(run, at, first, last)
      if is_done then break end
      while replies[first] do first = first + 1 end
      replies[first] = failure(caught)
    end
    is_complete = is_complete and replies[last]
  end
  if not is_complete then return nil end
  for call = 2, last do
    if replies[call] ~= replies[1] then return replies end
  end
  return type(replies[1]) == 'string' and replies[1] or replies
end
