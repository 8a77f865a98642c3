-- The fast path of `follow` in lib/limit, which costs three times the rest of an acquire.
--#include clock

-- Whether `follow` would store nothing for the process of this acquisition. It only reads, and may answer `false` in doubt.
local function is_counted(holds, notes, number, id)
  --#include limit_format
  local found = redis.call('HMGET', notes, '#', '#processes')
  local stored_limit, _, _, _, review_ms = string.match(found[1] or '', ORIGIN)
  if not stored_limit or not found[2] then return false end
  local until_review_ms = review_ms - now_ms
  if until_review_ms <= 0 or until_review_ms > REVIEW_MS then return false end
  if tonumber(redis.call('ZSCORE', holds, '#l') or 0) ~= stored_limit + 0 then return false end

  local fields = cmsgpack.unpack(found[2])
  local inbox = string.match(id, '^[^|]*|%d+|%d+|(.*)')
  local own_number = text(number)
  local stale_ms = now_ms - REVIEW_MS
  local is_listed = false
  for at = 2, #fields, 4 do
    if fields[at] == inbox then
      is_listed = true
      -- Its earlier numbers stay for a minute.
      local is_current = fields[at + 2] == '1'
      if is_current then return fields[at - 1] == own_number and fields[at + 1] + 0 > stale_ms end
    end
  end
  if is_listed then return false end

  -- An unlisted process would replace one with a higher number, or a stale one with its own.
  local fresh = nil -- after a review, most times are the same text
  for at = 1, #fields, 4 do
    local seen = fields[at + 2]
    if fields[at] ~= own_number then
      if fields[at] + 0 > number then return false end
    elseif seen ~= fresh then
      if seen + 0 <= stale_ms then return false end
      fresh = seen
    end
  end
  return #fields >= 4 * MOST_PROCESSES
end
