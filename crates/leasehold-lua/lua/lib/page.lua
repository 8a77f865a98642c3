-- Reads a zset in pages. Ranks shift between two calls, so the cursor is the score and the member that were read last.

-- Returns up to `most` members after the cursor, each followed by its score. If the cursor's member has moved or is gone,
-- the page begins with the others of that score, because Lua does not order strings as Redis does. So a member may be
-- returned twice, but none is skipped unless its score falls.
local function page_after(ids, last_score, last_member, most)
  if most > 0 and tonumber(redis.call('ZSCORE', ids, last_member) or -1) == tonumber(last_score) then
    local rank = redis.call('ZRANK', ids, last_member)
    return redis.call('ZRANGE', ids, rank + 1, rank + most, 'WITHSCORES')
  end
  return redis.call('ZRANGE', ids, last_score, '+inf', 'BYSCORE', 'LIMIT', 0, most, 'WITHSCORES')
end
