-- Scans a hash in bounded pages (I18). Values can have a megabyte, so each HSCAN asks for only a few.
local FIELDS_PER_SCAN = '4'
local SCANS_PER_PAGE = 64
local BYTES_PER_PAGE = 1000000

-- Calls `visit(field, value)`, which returns how many bytes it has read. Returns the next cursor and the number of fields.
local function scan_page(hash_key, cursor, visit)
  local bytes = 0
  local count = 0
  for _ = 1, SCANS_PER_PAGE do
    local next_cursor, found = unpack(redis.call('HSCAN', hash_key, cursor, 'COUNT', FIELDS_PER_SCAN))
    cursor = next_cursor
    for at = 1, #found, 2 do
      bytes = bytes + visit(found[at], found[at + 1])
      count = count + 1
    end
    if cursor == '0' or bytes >= BYTES_PER_PAGE then break end
  end
  return cursor, count
end
