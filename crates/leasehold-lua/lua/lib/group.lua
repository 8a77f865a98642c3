-- Runs a group of calls, each as if it had been sent by itself. A lone call is a group of one.
-- The calls of a lock follow each other, in their order. `sizes` has a byte for each lock: 48 plus the number of its
-- calls. So '21' means two calls for the first lock, and one for the second. The keys come in columns: the first key of
-- every lock, then the second one, and so on. The arguments that all calls share come first, then the others in columns.
-- Defining functions takes a noticeable part of a script's time. So scripts first try their most usual case without this
-- piece, and may pass the `replies` that they have by then.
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

-- Calls `run(at, first, last)` for each lock whose calls from `first` to `last` have no reply yet. It may answer some of
-- them, beginning with the first, in `group.replies`. After an error, which is the reply to one call, it gets the others.
-- Returns the reply of the script as soon as all calls have theirs: a list, or only one if that is the same for all.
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
