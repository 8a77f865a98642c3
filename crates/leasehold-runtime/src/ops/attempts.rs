//! Decides what follows a failed attempt of a call. It does no I/O and reads no clock; `retry.rs` does both.

use std::time::Duration;

use crate::backend::Failure;
use crate::clock::{Backoff, Moment};
use crate::error::BackendError;

/// No backoff ends with less time left for a retry. Its reply would hardly arrive in time, leaving it unknown whether the call ran.
pub(super) const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(10);

/// A call got no reply, or was refused.
pub(crate) struct NoAnswer {
    pub(crate) error: BackendError,
    /// An attempt may have run, or may still run.
    pub(crate) doubtful: bool,
    /// An attempt got no reply. If `false`, every attempt was refused, perhaps halfway, or was never sent.
    pub(crate) unanswered: bool,
}

/// What the sender of a failed attempt has to do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    RetryNow,
    /// Retry at this time, or sooner if the session reconnects.
    RetryAt(Moment),
    /// Too little time is left for a retry. Wait until the deadline, in case a slow attempt is still answered.
    AwaitHedge,
    GiveUp,
}

/// The deadline of a call, and what its failed attempts have shown.
pub(super) struct Attempts {
    pub(super) until: Moment,
    /// See [`NoAnswer`].
    pub(super) doubtful: bool,
    unanswered: bool,
    extension: Option<Duration>,
    backoff: Backoff,
    has_skipped_backoff: bool,
    skips_in_grace: u8,
    /// The error of the previous attempt, if a backoff has followed it.
    earlier: Option<BackendError>,
}

impl Attempts {
    /// The deadline moves once by the `extension`, when an attempt that was sent times out, or meets a grace.
    pub(super) fn new(until: Moment, extension: Option<Duration>) -> Self {
        Self {
            until,
            doubtful: false,
            unanswered: false,
            extension,
            backoff: Backoff::new(Duration::from_millis(20), Duration::from_secs(1)),
            has_skipped_backoff: false,
            skips_in_grace: 3,
            earlier: None,
        }
    }

    /// Records a failure. Returns the next step, and the error to report if no other attempt follows.
    pub(super) fn after_failure(
        &mut self,
        failure: &Failure,
        now: Moment,
        is_wanted: bool,
    ) -> (Next, BackendError) {
        if failure.may_have_run {
            self.doubtful = true;
            self.unanswered |= !failure.is_refusal();
        }
        if ((failure.may_have_run && failure.has_timed_out()) || failure.is_grace())
            && let Some(extension) = self.extension.take()
        {
            self.until = self.until.plus(extension);
        }
        // A timeout at the end of the wait does not show what is wrong with the server. Report the previous error.
        let error = match self.earlier.take() {
            Some(earlier) if failure.has_timed_out() && now >= self.until => earlier,
            Some(_) | None => failure.error.clone(),
        };
        if !failure.is_transient() || now >= self.until || !is_wanted {
            return (Next::GiveUp, error);
        }
        // The next attempt waits for the grace. It can't if the call is redirected, so later failures back off.
        if failure.is_grace() && self.skips_in_grace > 0 {
            self.skips_in_grace -= 1;
            return (Next::RetryNow, error);
        }
        // An idle connection has broken, or the server has become a replica, and reconnecting may reach the new master.
        // Later failures back off, because an address may be slow to follow a failover.
        if failure.needs_new_connection() && !self.has_skipped_backoff {
            self.has_skipped_backoff = true;
            return (Next::RetryNow, error);
        }
        let resume = now.plus(self.backoff.next_delay());
        if resume.plus(MIN_ATTEMPT_TIMEOUT) >= self.until {
            return (Next::AwaitHedge, error);
        }
        self.earlier = Some(error.clone());
        (Next::RetryAt(resume), error)
    }

    pub(super) fn give_up(&self, error: BackendError) -> NoAnswer {
        NoAnswer { error, doubtful: self.doubtful, unanswered: self.unanswered }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXTENSION: Duration = Duration::from_millis(500);

    fn at(ms: u64) -> Moment {
        Moment::FIRST.plus(Duration::from_millis(ms))
    }

    fn loading() -> Failure {
        Failure::caught_by_script("LOADING the data")
    }

    fn next(attempts: &mut Attempts, failure: &Failure, ms: u64) -> Next {
        attempts.after_failure(failure, at(ms), true).0
    }

    #[test]
    fn backoff_doubles_up_to_a_second() {
        let mut attempts = Attempts::new(Moment::NEVER, None);
        for ms in [20, 40, 80, 160, 320, 640, 1000, 1000] {
            let jittered = at(7 + ms * 3 / 4)..=at(7 + ms);
            let next = next(&mut attempts, &loading(), 7);
            assert!(matches!(next, Next::RetryAt(it) if jittered.contains(&it)), "{ms}: {next:?}");
        }
    }

    #[test]
    fn only_the_first_reconnect_skips_the_backoff() {
        for failure in [Failure::no_master("reset"), Failure::caught_by_script("READONLY replica")]
        {
            let mut attempts = Attempts::new(at(1000), None);
            assert!(matches!(next(&mut attempts, &loading(), 0), Next::RetryAt(_)));
            assert_eq!(next(&mut attempts, &failure, 20), Next::RetryNow);
            assert!(matches!(next(&mut attempts, &failure, 21), Next::RetryAt(_)));
        }
    }

    #[test]
    fn permanent_late_and_unwanted_calls_give_up() {
        let fresh = || Attempts::new(at(1000), None);
        let reset = Failure::no_master("reset");
        assert_eq!(next(&mut fresh(), &Failure::caught_by_script("NOPERM no"), 0), Next::GiveUp);
        assert_eq!(next(&mut fresh(), &reset, 999), Next::RetryNow);
        assert_eq!(next(&mut fresh(), &reset, 1000), Next::GiveUp);
        assert_eq!(fresh().after_failure(&reset, at(0), false).0, Next::GiveUp);
    }

    #[test]
    fn no_retry_starts_just_before_the_deadline() {
        let with_left = |ms| next(&mut Attempts::new(at(ms), None), &loading(), 0);
        assert_eq!(with_left(25), Next::AwaitHedge);
        assert!(matches!(with_left(31), Next::RetryAt(_)));
    }

    #[test]
    fn timeout_of_a_sent_call_extends_once() {
        let mut attempts = Attempts::new(at(1000), Some(EXTENSION));
        next(&mut attempts, &Failure::connecting_timed_out(), 0);
        next(&mut attempts, &Failure { may_have_run: true, ..Failure::no_master("reset") }, 20);
        assert_eq!(attempts.until, at(1000));
        assert!(matches!(next(&mut attempts, &Failure::timed_out(), 1000), Next::RetryAt(_)));
        assert_eq!(attempts.until, at(1500));
        assert_eq!(next(&mut attempts, &Failure::timed_out(), 1500), Next::GiveUp);
    }

    #[test]
    fn only_a_final_timeout_reports_the_earlier_error() {
        let reports_loading = |failure: Failure, ms| {
            let mut attempts = Attempts::new(at(1000), None);
            next(&mut attempts, &loading(), 0);
            attempts.after_failure(&failure, at(ms), true).1.code() == "LOADING"
        };
        assert!(reports_loading(Failure::timed_out(), 1000));
        assert!(!reports_loading(Failure::timed_out(), 500));
        assert!(!reports_loading(Failure::no_master("reset"), 1000));
    }

    #[test]
    fn doubt_outlasts_later_refusals() {
        let refused_halfway = || Failure { may_have_run: true, ..loading() };
        let mut attempts = Attempts::new(Moment::NEVER, None);
        for (failure, expected) in [
            (loading(), (false, false)),
            (refused_halfway(), (true, false)),
            (Failure::timed_out(), (true, true)),
            (refused_halfway(), (true, true)),
            (loading(), (true, true)),
        ] {
            let (_, error) = attempts.after_failure(&failure, at(0), true);
            let NoAnswer { doubtful, unanswered, .. } = attempts.give_up(error);
            assert_eq!((doubtful, unanswered), expected);
        }
    }
}
