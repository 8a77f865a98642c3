-- Sells one order as a whole: all checks come before the first write.
--
-- KEYS[1]  stock of the product
-- KEYS[2]  its sales, a hash: customer -> order number (in the slot of KEYS[1])
-- ARGV     order number, customer, quantity
-- returns  1 if the order is sold, 0 if it is refused; the same again if it is sent again

local bought = redis.call('HGET', KEYS[2], ARGV[2])
if bought then
  return bought == ARGV[1] and 1 or 0
end

local quantity = tonumber(ARGV[3])
if not quantity or not (quantity >= 1) then
  return redis.error_reply('ERR the quantity has to be 1 or more')
end
if tonumber(redis.call('GET', KEYS[1]) or 0) < quantity then
  return 0
end

redis.call('DECRBY', KEYS[1], ARGV[3])
redis.call('HSET', KEYS[2], ARGV[2], ARGV[1])
return 1
