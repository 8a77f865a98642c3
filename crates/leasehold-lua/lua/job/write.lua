--[[
Replaces the run in the record of a job, unless somebody else has done so since the caller read it. So neither a copy of
this call nor a late call of a former holder changes a later run (I6).

KEYS[1]  record    hash: see lib/job
ARGV[1]  expected  text: the version that the caller has read
ARGV[2]  version   text: names this call and its copies
ARGV[3]  tick      number: the tick, ms; 0 to forget the run
ARGV[4]  attempts  number: how often it was begun
ARGV[5]  outcome   number: how it has ended
ARGV[6]  began     number: when its last attempt began, ms
ARGV[7]  ends      text: 1 if that attempt ends now, else 0

returns {now_ms, version, due, next, tick, attempts, outcome, began, ended}   the record afterwards
]]
local record = KEYS[1]
local expected, version, tick, attempts = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local outcome, began, ends = ARGV[5], ARGV[6], ARGV[7]

--#include clock
--#include job

local fields = read_record(record)
if fields[2] ~= expected then return fields end
local ended = ends == '1' and since_text or '0'
store_record(record, tonumber(fields[4]),
  'version', version, 'tick', tick, 'attempts', attempts, 'outcome', outcome, 'began', began, 'ended', ended)
return read_record(record)
