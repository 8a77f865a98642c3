//! Checks the two properties, no harm and recovery, for one workload.
//!
//! - *No harm*: each group of callers meets the bounds of `comparison.rs`, measured over 4 s.
//! - *Recovery*: after a peak or a stall of the server, each group meets them again, measured over 2 s. That has to happen
//!   within three of the workload's longest waits, but at least 3 s, after the control is healthy again. About half of the
//!   workloads check this.
//!
//! Seed 9400644 is known to violate "No harm". In it, four callers try a busy lock just as their session starts 800 other
//! acquires. Their median try takes 27 ms, against 8 ms in the control. The first 200 acquires fill the fast path, and the
//! locks' local queues then take turns with one call each. So three of the tries are sent behind the 600 later acquires,
//! which take the server 18 ms.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use super::comparison::Comparison;
use super::health::{is_healthy, recovery_time};
use super::record::Trace;
use super::runner::{Admission, run};
use super::workload::{Disturbance, Workload};

/// How long a workload is measured without a disturbance.
const HEALTHY_SPAN: Duration = Duration::from_secs(4);

/// How long it is measured once it should have recovered. A longer span would hide a late recovery.
const RECOVERED_SPAN: Duration = Duration::from_secs(2);

/// A run has three waits more than its control to recover, and at least this long.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// A control that has not recovered by this time gives no verdict.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// After this many rounds, a missed bound counts however small the sample is.
const MAX_ROUNDS: u64 = 200;

pub(super) const UNHEALTHY: &str = "not healthy";
pub(super) const UNHARMED: &str = "no harm";
pub(super) const UNRECOVERED_CONTROL: &str = "no harm, and the control does not recover";
pub(super) const RECOVERED: &str = "no harm, and recovers";

/// The result for one workload. It prints as one line, followed by the workload and the counts of each second.
#[derive(Debug)]
pub struct Verdict {
    headline: Result<&'static str, String>,
    details: String,
}

/// A run and its control.
struct Round {
    run: Trace,
    control: Trace,
    /// The requests that begin in this period count.
    period: Range<Duration>,
}

impl Verdict {
    /// Compares runs of a workload with their controls. With [`Admission::Disabled`], only the jitter differs.
    #[must_use]
    pub fn of(workload: &Workload, admission: Admission) -> Self {
        let mut details = workload.to_string();
        let headline = check_both(workload, admission, &mut details);
        Self { headline, details }
    }

    /// Whether the workload violates a property.
    #[must_use]
    pub fn is_violation(&self) -> bool {
        self.headline.is_err()
    }
}

fn check_both(
    workload: &Workload,
    admission: Admission,
    details: &mut String,
) -> Result<&'static str, String> {
    let undisturbed = Workload { disturbance: None, ..workload.clone() };
    let Some(checked) = check(&undisturbed, admission, details) else { return Ok(UNHEALTHY) };
    checked.map_err(|harm| format!("HARM: {harm}"))?;
    if workload.disturbance.is_none() {
        return Ok(UNHARMED);
    }
    let Some(checked) = check(workload, admission, details) else { return Ok(UNRECOVERED_CONTROL) };
    checked.map_err(|harm| format!("NO RECOVERY: {harm}"))?;
    Ok(RECOVERED)
}

/// While chance could explain a missed bound, adds rounds with other arrivals. `None` if the control is not healthy.
fn check(
    workload: &Workload,
    admission: Admission,
    details: &mut String,
) -> Option<Result<(), String>> {
    let first = Round::run(workload, admission)?;
    details.push_str(&first.table(workload));
    let further = (1..MAX_ROUNDS).filter_map(|number| {
        let seed = workload.seed.wrapping_add(number << 48);
        Round::run(&Workload { seed, ..workload.clone() }, admission)
    });
    let judged = (0..workload.groups.len()).filter(|it| !workload.groups[*it].is_impatient);
    let mut suspects: Vec<_> = judged.map(|it| Comparison::new(workload, it)).collect();
    let mut rounds = 0;
    for Round { run, control, period } in std::iter::once(first).chain(further) {
        rounds += 1;
        suspects.iter_mut().for_each(|group| group.add(&run, &control, &period));
        suspects.retain(|group| group.harms().next().is_some());
        if suspects.is_empty() {
            return Some(Ok(()));
        }
        if suspects.iter().flat_map(Comparison::harms).any(|harm| harm.is_significant) {
            break;
        }
    }
    let harms: Vec<_> =
        suspects.iter().flat_map(Comparison::harms).map(|it| it.description).collect();
    Some(Err(format!("{} (rounds: {rounds})", harms.join("; "))))
}

impl Round {
    fn run(workload: &Workload, admission: Admission) -> Option<Self> {
        let (control, period) = match workload.disturbance {
            Some(disturbance) => recovered_control(workload, disturbance)?,
            None => healthy_control(workload)?,
        };
        // With the same jitter, a run equals its control until admission control acts.
        let jitter = if admission == Admission::Enabled { workload.seed } else { !workload.seed };
        Some(Self { run: run(workload, admission, period.end, jitter), control, period })
    }

    fn table(&self, workload: &Workload) -> String {
        let property = if workload.disturbance.is_some() { "Recovery" } else { "No harm" };
        let mut table = format!(
            "\n{property} is measured in {:?}. Served in the first round, by second of arrival:\n",
            self.period
        );
        for group in 0..workload.groups.len() {
            for (name, trace) in [("run", &self.run), ("control", &self.control)] {
                table += &format!("group {group} {name:<8}");
                for start in (0..).map(Duration::from_secs).take_while(|it| *it < self.period.end) {
                    let end = self.period.end.min(start + Duration::from_secs(1));
                    table += &format!("{:>6}", trace.served(group, &(start..end)));
                }
                table.push('\n');
            }
        }
        table
    }
}

fn healthy_control(workload: &Workload) -> Option<(Trace, Range<Duration>)> {
    let control = run(workload, Admission::Disabled, HEALTHY_SPAN, workload.seed);
    is_healthy(&control).then_some((control, Duration::ZERO..HEALTHY_SPAN))
}

/// Only the control shows how long it has to run, so it is repeated if the first estimate was too short.
fn recovered_control(
    workload: &Workload,
    disturbance: Disturbance,
) -> Option<(Trace, Range<Duration>)> {
    let grace_period = MIN_GRACE_PERIOD.max(workload.longest_wait() * 3);
    let rest = grace_period + RECOVERED_SPAN;
    let mut estimate = disturbance.end() + workload.longest_wait() + Duration::from_secs(1);
    while estimate <= RECOVERY_TIMEOUT {
        let control = run(workload, Admission::Disabled, estimate + rest, workload.seed);
        let recovered = recovery_time(&control, disturbance.end(), rest);
        if recovered <= estimate {
            return Some((control, recovered + grace_period..recovered + rest));
        }
        estimate = recovered + Duration::from_secs(1);
    }
    None
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headline = self.headline.as_ref().map_or_else(String::as_str, |it| *it);
        write!(f, "{headline}\n\n{}", self.details)
    }
}
