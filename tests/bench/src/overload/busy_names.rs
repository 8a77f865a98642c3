//! Many names that get more requests than they can serve, for long enough to show a slow decline.
//!
//! If the waiters' checks delay the releases, the waits grow and need even more checks. That takes 5 to 15 s to show. Each row
//! has the smallest number of names, in steps of a fifth, at which 0.1.7 has served under half of the capacity on AMD EPYC cores,
//! or about 0.6 with `passing`. That share varies widely between runs, and other cores need other sizes for a meaningful result.

use std::time::Duration;

use super::load::{Limiter, LockKind, Setting, Subject};
use super::{EXCESS, Outcome, Row, Run, load};
use crate::build::{Build, TREE};
use crate::table::Table;

pub const SHARE: &str = "Busy names: the share of the capacity that is served";
pub const MEAN: &str = "mean";
pub const WORST: &str = "worst second";
pub const REDIS: &str = "CPU time of Redis, in cores";
const MEAN_OF_RELEASE: &str = "mean of the last version";
pub const LOST: &str = "Locks that were lost among busy names";

/// The queues need this long to fill.
pub(super) const WARM_UP: Duration = Duration::from_secs(4);
pub(super) const WINDOW: Duration = Duration::from_secs(25);

/// Each name serves this many requests per second.
const CAPACITY: u32 = 2;

/// The rows, each with its only limiter.
pub const ROWS: [(Row, Limiter); 7] = [
    plain(LockKind::Mutex, 2580, 4),
    plain(LockKind::FairLock, 3720, 4),
    plain(LockKind::Writer, 2160, 4),
    plain(LockKind::Semaphore, 2140, 4),
    plain(LockKind::Semaphore, 1040, 16),
    plain(LockKind::Semaphore, 860, 64),
    passing(2340),
];

/// A quarter more requests than the names can serve.
const fn plain(kind: LockKind, names: u32, sessions: usize) -> (Row, Limiter) {
    (row(kind, names, names * CAPACITY * 5 / 4, sessions), Limiter::Defaults)
}

/// Ten times as many.
const fn passing(names: u32) -> (Row, Limiter) {
    (row(LockKind::Semaphore, names, names * CAPACITY * 10, 4), Limiter::Passing)
}

const fn row(kind: LockKind, names: u32, rate: u32, sessions: usize) -> Row {
    Row { subject: Subject::BusyNames(kind, names), rate, setting: Setting::Fleet(sessions) }
}

/// The title of a row in the results.
pub fn title(row: Row, limiter: Limiter) -> String {
    format!("{}, {}", row.name(), limiter.name())
}

pub(super) fn runs() -> impl Iterator<Item = Run> {
    let builds: [&[Build]; 2] = [&[Build::Tree], &[Build::LastRelease]];
    ROWS.into_iter()
        .flat_map(move |(row, limiter)| builds.map(|builds| Run { row, limiter, builds }))
}

pub(super) fn record(table: &mut Table, run: Run, Outcome { samples, counted, redis }: &Outcome) {
    let (row, sample) = (title(run.row, run.limiter), &samples[0]);
    let capacity = f64::from(run.row.subject.locks() * CAPACITY);
    let mean = sample.per_second(counted) / capacity;
    if run.builds == [Build::LastRelease] {
        return table.add([SHARE, &row, MEAN_OF_RELEASE], mean);
    }
    let seconds = sample.seconds().filter(|second| second.start >= counted.start);
    let worst = seconds.map(|second| sample.per_second(&second)).fold(f64::NAN, f64::min);
    table.add([SHARE, &row, MEAN], mean);
    table.add([SHARE, &row, WORST], worst / capacity);
    table.add([SHARE, &row, REDIS], *redis);
    table.add_incidents([LOST, &row, TREE], sample.losses.into());
    let excess = load::most_at_once(samples, &(sample.began..sample.ended)) - 1.0;
    table.add_incidents([EXCESS, &row, TREE], excess.max(0.0));
}
