-- The texts that a job queue stores and sends. PROTOCOL.md explains their words. `more` stands for the words that a later
-- version has added. lib/backlog reads all words; the fast paths read only some, and copy the others.
--
-- Frequent functions include this piece in their bodies, because each upvalue costs an allocation in every call.

-- An entry: `state head tail bytes cleared claim attempts crashes retry_at`, more, a line feed, and the error.
local ENTRY = '^(%S+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+)([^\n]*)\n(.*)'
local STATE_AND_HEAD = '^(%S+) (%d+)'
-- Captures state, head, tail, bytes and the rest.
local ENTRY_START = '^(%S+) (%d+) (%d+) (%d+)(.*)'
-- Bytes can exceed what %d takes on some servers (see lib/clock).
local TAIL_AND_BYTES = ' %s %.0f'
-- That rest is usually NOTHING_CLEARED .. claim .. NEVER_FAILED.
local NOTHING_CLEARED = ' 0 '
local NO_CLAIM = '0'
local NEVER_FAILED = ' 0 0 0\n'
-- An entry with that usual rest, whose first job is ready. Captures head, the text up to the claim, and the claim.
local READY_FOR_FIRST_RUN = '^ready (%d+)( %d+ %d+ 0 )(%d+) 0 0 0\n$'

-- The totals: `jobs bytes dead_jobs dead_bytes next_number`, and more. They are in the hash of the entries.
local TOTALS_FIELD = ''
local TOTALS = '^(%d+) (%d+) (%d+) (%d+) (%d+)(.*)'
local EMPTY_TOTALS = '0 0 0 0 0'
-- Captures jobs, bytes and the rest.
local TOTALS_START = '^(%d+) (%d+)(.*)'
-- Matches that rest if dead_jobs is zero.
local NO_DEAD_LETTERS = '^ 0 '
-- Captures jobs, bytes, the text up to next_number, next_number, and more.
local TOTALS_FOR_PUSH = '^(%d+) (%d+)( %d+ %d+ )(%d+)(.*)'
local JOBS_AND_BYTES = '%d %.0f'

-- A job: `pushed id_until attempts crashes id_length error_length`, more, a line feed, the id, error and payload. The
-- last capture is where the id begins.
local JOB = '^(%d+) (%d+) (%d+) (%d+) (%d+) (%d+)([^\n]*)\n()'
-- A job that is no dead letter and has no further words. Captures pushed, id_length, and where the id begins.
local PLAIN_JOB = '^(%d+) %d+ 0 0 (%d+) 0\n()'
-- What follows id_until in a new job. It takes id_length.
local NEW_JOB_WORDS = ' 0 0 %d 0'
-- What follows pushed in a dead letter. It takes attempts, crashes, id_length and error_length.
local DEAD_LETTER_WORDS = ' 0 %s %s %d %d'

-- A member of `:idle`, and what follows its uuid in a message. Workers wait as for a latch, whose generation 1 opens.
local UUID_AND_INBOX = '^([^|]*)|(.*)$'
local WAKE_UP = ' 4 1 1'

-- Splits what `field_of` has joined.
local NUMBER_AND_KEY = '^(%d+)|(.*)$'
