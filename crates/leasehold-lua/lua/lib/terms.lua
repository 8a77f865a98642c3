-- Reads the settings of the caller's session. They are numbers with spaces between them:
--   floor      the largest fencing token that the session has seen
--   fence_ms   how long the last token is kept. It stays text, because it only goes into commands
--   wait_ms    how long a silent waiter counts as alive
--   check_ms   longest pause until a waiter's next check
--   grant_ms   lease of a grant that is sent by a message
-- An acquire or a check of a fair lock that waits for absent waiters has two more:
--   absent_ms  how long the lock waits for the caller's waiters after this call
--   promised   until when their previous call made it wait, by the server's clock
-- Two flags may follow. `!` says that this server has only just become the master of a fair lock, and `?` that it is in
-- its grace, so a check or a release must grant nothing (I30).
local is_new_master, is_in_grace = false, false
local function read_terms(word)
  local floor, fence_ms, wait_ms, check_ms, grant_ms, absent_ms, promised, moved, grace =
    string.match(word, '^(%d+) (%d+) (%d+) (%d+) (%d+) ?(%d*) ?(%d*)(!?)(%??)$')
  is_new_master, is_in_grace = moved == '!', grace == '?'
  return {
    floor = floor + 0, fence_ms = fence_ms, wait_ms = wait_ms + 0, check_ms = check_ms + 0, grant_ms = grant_ms + 0,
    absent_ms = absent_ms == '' and 0 or absent_ms + 0, promised = promised == '' and 0 or promised + 0,
  }
end
