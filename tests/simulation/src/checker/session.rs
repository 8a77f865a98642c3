//! A session keeps checking its waiters (I11), and forgets what has expired.

use std::time::Duration;

use leasehold_runtime::Session;
use tokio::time::{Instant, sleep};

use super::{AFTERMATH, Checker};

impl Checker {
    /// Watches a session that has a waiter. It has to begin a check within this time, unless a fault has affected it.
    pub(crate) async fn expect_check(&self, label: &str, session: &Session, within: Duration) {
        let (since, checks) = (Instant::now(), session.statistics().checks);
        sleep(within).await;
        if session.statistics().checks == checks && self.is_spared(label, since) {
            self.fail(format_args!("{label} waits for {within:?} without a check"));
        }
    }

    /// Watches a session that has given up all its acquisitions but `kept`. It has to forget them when they have
    /// expired at the server, even if it cannot reach it.
    pub(crate) async fn expect_cleanup(&self, label: &str, session: &Session, kept: usize) {
        sleep(AFTERMATH + Duration::from_millis(10)).await;
        let expired = session.statistics().tracked.saturating_sub(kept);
        if expired > 0 {
            self.fail(format_args!("{label} remembers {expired} acquisitions that have expired"));
        }
    }
}
