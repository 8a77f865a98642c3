-- The server's clock, read once per script. All deadlines, tickets and tokens use it, and none uses a client's clock.
-- Write numbers only with `text`: Lua's own conversion would write 16 digits with an exponent. %d is exact up to 2^53,
-- and takes less than half the time of %.0f. Constants in frequent commands are text too, so Redis need not format them.
-- Under Lua 5.4 every quotient is a float, so one that reaches a reply or `text` goes through `math.floor`.
local clock = redis.call('TIME')
local now_us = clock[1] * 1000000 + clock[2]
local now_ms = math.floor(now_us / 1000)
local function text(number) return string.format('%d', number) end
local now_text = text(now_us)
-- On Windows and on 32-bit servers, %d has only 32 bits. So outside of `text`, it is only for numbers that stay small.
if #now_text < 12 then
  text = function(number) return string.format('%.0f', number + 0) end -- adding zero turns -0 into 0
  now_text = text(now_us)
end
local since_text = string.sub(now_text, 1, -4) -- the same in milliseconds
