--[[
Runs several calls, one after another, as if each had been sent by itself. An error ends only its own call.
This serves the deprecated `Together`. Sessions send groups instead: see lib/group.

KEYS[1…]  keys   those of all calls
ARGV[1]   plan   text: three characters for each call: its script, and how many keys and arguments it has
ARGV[2…]  words  the arguments of all calls

returns {reply…}   the reply or the error of each call
]]
local keys, plan, words = KEYS, ARGV[1], ARGV

-- The scripts, in the order of `together.rs`.
local scripts = {
  function(KEYS, ARGV)
    --#include mutex/acquire
  end,
  function(KEYS, ARGV)
    --#include mutex/release
  end,
  function(KEYS, ARGV)
    --#include rwlock/acquire
  end,
  function(KEYS, ARGV)
    --#include rwlock/release
  end,
  function(KEYS, ARGV)
    --#include semaphore/acquire
  end,
  function(KEYS, ARGV)
    --#include semaphore/release
  end,
}

-- Redis checks `maxmemory` only until a script's first write, which may be that of a release. So this asks first, by a
-- write that changes nothing (the key is a queue), and a full server runs no acquires.
local probe = redis.pcall('ZADD', keys[2], 'XX', '0', '')
local is_full = type(probe) == 'table' and string.find(probe.err, 'OOM ', 1, true)

local replies, key, word = {}, 1, 2
for call = 1, #plan, 3 do
  -- The characters count up from `0`, which is 48.
  local script, key_count, word_count = string.byte(plan, call, call + 2)
  local next_key, next_word = key + key_count - 48, word + word_count - 48
  local own_keys, own_words = { unpack(keys, key, next_key - 1) }, { unpack(words, word, next_word - 1) }
  local done, reply = false, probe
  local is_acquire = script % 2 == 0
  if not (is_full and is_acquire) then done, reply = pcall(scripts[script - 47], own_keys, own_words) end
  if not done then
    -- As the server itself reports it: first a code, and at the end that a script was running.
    local problem = type(reply) == 'table' and reply.err or reply
    reply = { err = (string.find(problem, '^%u+ ') and '' or 'ERR ') .. problem .. ' script: together' }
  end
  replies[#replies + 1], key, word = reply, next_key, next_word
end
return replies
