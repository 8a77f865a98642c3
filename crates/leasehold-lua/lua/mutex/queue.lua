--[[
Lists the first waiters, or those after a cursor. Reads only.

KEYS[1]  queue     zset: waiting id -> ticket
KEYS[2]  timeouts  hash: waiting id -> deadline, owner, note
ARGV[1]  most      number: how many to list
ARGV[2]  ticket    number, optional: of the last waiter that was listed, see lib/page
ARGV[3]  last      text, optional: its id

returns {now_us, length, waiter…}   in their order;   waiter = {id, ticket, deadline_ms, note}
]]
local queue, timeouts = KEYS[1], KEYS[2]
local most, ticket, last = tonumber(ARGV[1]), ARGV[2], ARGV[3]

--#include clock
--#include page

-- The range 0 … -1 would list everybody.
local found = last and page_after(queue, ticket, last, most)
  or most > 0 and redis.call('ZRANGE', queue, 0, most - 1, 'WITHSCORES') or {}
local reply = { now_text, redis.call('ZCARD', queue) }
for i = 1, #found, 2 do
  local value = redis.call('HGET', timeouts, found[i])
  local deadline, _, note = string.match(value or '', '^(%d+)!?%d*|([^|]*)|(.*)$')
  reply[#reply + 1] = { found[i], text(tonumber(found[i + 1])), deadline or '0', note or '' }
end
return reply
