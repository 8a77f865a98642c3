-- Runs scripts under Lua 5.4, for lua54.rs. It reads RESP from stdin: {source, number of keys, keys and arguments…}. It
-- writes a push for each command of the script, reads that command's reply, and at last writes the script's reply.
-- As in Dragonfly, a float is returned as a double, and scripts get scores as numbers.
local function read()
  local line = io.read('L')
  if not line then os.exit() end
  local kind, rest = line:sub(1, 1), line:sub(2, -3)
  if kind == '-' then return { err = rest } end
  if kind == '+' then return { ok = rest } end
  if kind == ':' then return tonumber(rest) end
  if kind == '_' then return false end
  if kind == '$' then return io.read(rest + 2):sub(1, -3) end
  local items = {}
  for i = 1, tonumber(rest) do items[i] = read() end
  return items
end

local function encoded(value, list_marker)
  if math.type(value) then return (math.type(value) == 'float' and ',' or ':') .. value .. '\r\n' end
  if type(value) == 'string' then return '$' .. #value .. '\r\n' .. value .. '\r\n' end
  if type(value) ~= 'table' then return value and ':1\r\n' or '_\r\n' end
  if value.err or value.ok then return (value.err and '-' or '+') .. (value.err or value.ok) .. '\r\n' end
  local items = {}
  for i, item in ipairs(value) do items[i] = encoded(item) end
  return (list_marker or '*') .. #items .. '\r\n' .. table.concat(items)
end

local redis, cmsgpack = {}, {}

function redis.pcall(...)
  local words = { ... }
  for i, word in ipairs(words) do words[i] = math.type(word) and string.format('%.17g', word) or word end
  io.write(encoded(words, '>')):flush()
  local reply = read()
  if words[1] == 'ZSCORE' then return type(reply) == 'string' and tonumber(reply) or reply end
  local step = (words[1] == 'ZMSCORE' and 1) or (string.find(table.concat(words, ' '), ' WITHSCORES') and 2)
  if not step then return reply end
  for i = step, #reply, step do reply[i] = reply[i] and tonumber(reply[i]) end
  return reply
end

function redis.call(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end

-- Only for lists of strings, and only this program reads the result.
function cmsgpack.pack(list) return string.pack(string.rep('s2', #list), table.unpack(list)) end

function cmsgpack.unpack(packed)
  local list, at = {}, 1
  while at <= #packed do list[#list + 1], at = string.unpack('s2', packed, at) end
  return list
end

local globals = setmetatable({ redis = redis, cmsgpack = cmsgpack, unpack = table.unpack }, { __index = _G })
while true do
  local words = read()
  local last_key = 2 + words[2]
  globals.KEYS, globals.ARGV = table.move(words, 3, last_key, 1, {}), table.move(words, last_key + 1, #words, 1, {})
  local has_ended, reply = pcall(assert(load(words[1], '@user_script', 't', globals)))
  if not has_ended and type(reply) == 'string' then reply = { err = 'ERR ' .. reply } end
  io.write(encoded(reply)):flush()
end
