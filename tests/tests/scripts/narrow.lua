-- Makes %d behave as where a C `long` has 32 bits: on x86, a number that doesn't fit becomes the smallest one.
local format = string.format

rawset(string, 'format', function(pattern, ...)
  local values, at = { ... }, 0
  for conversion in string.gmatch(pattern, '%%[^%a]*(%a)') do
    at = at + 1
    if conversion == 'd' and math.abs(values[at]) >= 2 ^ 31 then values[at] = -2 ^ 31 end
  end
  return format(pattern, unpack(values))
end)
