-- What lib/limit and its fast path share. lib/limit describes the fields.
local ORIGIN = '^(%d+)|(%d+)|(%d)|(%d+)|(%d+)$'
local REVIEW_MS = 10000
local MOST_PROCESSES = 32
