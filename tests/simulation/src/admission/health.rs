//! Decides from a control run when a workload is healthy.

use std::ops::Range;
use std::time::Duration;

use super::record::Trace;

/// Whether the server stays under half of its capacity, and no wait uses more than half of its time.
pub(super) fn is_healthy(control: &Trace) -> bool {
    unhealthy_periods(control).is_empty()
}

/// The first time from `earliest` on after which the control is healthy for `span`, or until its end.
pub(super) fn recovery_time(control: &Trace, earliest: Duration, span: Duration) -> Duration {
    let mut recovered = earliest;
    for period in unhealthy_periods(control) {
        if period.start < recovered + span {
            recovered = recovered.max(period.end);
        }
    }
    recovered
}

/// Sorted by their start.
fn unhealthy_periods(control: &Trace) -> Vec<Range<Duration>> {
    let busy = (0..).zip(&control.utilisation).filter(|(_, share)| **share >= 0.5);
    let busy = busy.map(|(second, _)| Duration::from_secs(second)..Duration::from_secs(second + 1));
    let slow =
        control.records.iter().filter(|it| it.limit.is_some_and(|limit| it.latency > limit / 2));
    let mut periods: Vec<_> = busy.chain(slow.map(|it| it.began..it.answered)).collect();
    periods.sort_by_key(|period| period.start);
    periods
}
