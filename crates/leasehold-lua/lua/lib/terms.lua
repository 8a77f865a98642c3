-- How waiters are served. Needs: local terms, which are the settings of the caller's session: fence_ms and floor (see
-- token), and
--   wait_ms    how long a silent waiter counts as alive
--   check_ms   longest pause until a waiter's next check
--   grant_ms   lease of a grant that is sent by a message
-- An acquire or a check of a fair lock that waits for absent waiters has two more:
--   absent_ms  how long the lock waits for the caller's waiters after this call
--   promised   until when their previous call made it wait, by the server's clock
local wait_ms, check_ms, grant_ms, absent_ms, promised = string.match(terms, '^%d+ %d+ (%d+) (%d+) (%d+) ?(%d*) ?(%d*)$')
wait_ms, check_ms, grant_ms = tonumber(wait_ms), tonumber(check_ms), tonumber(grant_ms)
absent_ms, promised = tonumber(absent_ms) or 0, tonumber(promised) or 0
