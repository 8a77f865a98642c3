//! A session keeps checking its waiters (I11), and forgets what has expired.

use std::time::Duration;

use leasehold_runtime::Session;
use tokio::time::{Instant, sleep};

use super::{AFTERMATH, Checker};
use crate::promises::Promise;

impl Checker {
    /// Watches a session that has a waiter. It has to begin a check within this time, unless a fault has affected it.
    /// After an outage, its calls may go on failing for `recovery`.
    pub(crate) async fn expect_check(
        &self,
        label: &str,
        session: &Session,
        within: Duration,
        recovery: Duration,
    ) {
        let (since, checks) = (Instant::now(), session.statistics().checks);
        sleep(within).await;
        let is_hit = self.state.lock().excuses.calls_hit_within(recovery, label, since);
        self.case(Promise::Checks).excused_if(is_hit).fails_if(
            session.statistics().checks == checks,
            format_args!("{label} waits for {within:?} without a check"),
        );
    }

    /// Watches a session that has given up all its acquisitions but `kept`. It has to forget them when they have
    /// expired at the server, even if it cannot reach it.
    pub(crate) async fn expect_cleanup(&self, label: &str, session: &Session, kept: usize) {
        sleep(AFTERMATH + Duration::from_millis(10)).await;
        let expired = session.statistics().tracked.saturating_sub(kept);
        self.case(Promise::Forgetting).fails_if(
            expired > 0,
            format_args!("{label} remembers {expired} acquisitions that have expired"),
        );
    }
}
