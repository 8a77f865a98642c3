//! Ordinary programs that admission control can easily harm. `scripts/simulate --admission --workload NAME` runs one.

use std::time::Duration;

use super::workload::{Arrivals, Disturbance, Group, Lock, Patience, Workload, ms};

const WAIT: Patience = Patience::MaxWait(ms(1_000));

impl Workload {
    /// Finds a fixed workload by its name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "peak-beside-workers" => peak_beside_workers(),
            "second-choice" => second_choice(),
            "longer-round-trip" => longer_round_trip(),
            "blocking-batch" => blocking_batch(),
            "full-semaphore" => full_semaphore(),
            "distant-semaphore" => distant_semaphore(),
            "short-waits" => short_waits(Patience::MaxWait),
            "dropped-waits" => short_waits(Patience::DropAfter),
            _ => return None,
        })
    }
}

/// Requests use a third of a semaphore, and patient workers use the rest.
fn peak_beside_workers() -> Workload {
    let lock = Lock::Semaphore { limit: 10 };
    let requests = Group::new(lock, Arrivals::Poisson { per_second: 150 }, WAIT);
    let workers = Group::new(lock, Arrivals::Workers { count: 64 }, Patience::Forever);
    let groups = [requests, Group { sessions: 1..2, ..workers }];
    let groups = groups.map(|group| Group { shared: Some(0), hold: ms(20), ..group });
    let peak = Disturbance::Peak { group: 0, per_second: 1_000, span: ms(2_000) };
    Workload { disturbance: Some(peak), ..workload([0, 0], &groups) }
}

/// Each request tries its own machine with a busy job, and then with a free job.
fn second_choice() -> Workload {
    let holders = Group::new(Lock::Mutex, Arrivals::Workers { count: 2 }, Patience::Forever);
    let holders = Group { shared: Some(0), hold: ms(100), sessions: 1..2, ..holders };
    let tries = Group::new(Lock::Mutex, Arrivals::Batches { size: 2 }, Patience::Try);
    let arrivals = Arrivals::Poisson { per_second: 100 };
    let requests = Group::new(Lock::SecondChoice { busy: 0 }, arrivals, Patience::Try);
    workload([0, 0], &[holders, Group { shared: Some(0), ..tries }, requests])
}

/// All locks are free. One batch meets the short round trip, and the next one the long round trip.
fn longer_round_trip() -> Workload {
    let arrivals = [Arrivals::Poisson { per_second: 1_000 }, Arrivals::Batches { size: 200 }];
    workload([0, 100], &arrivals.map(|arrivals| Group::new(Lock::Mutex, arrivals, WAIT)))
}

/// The work of the whole batch takes four response timeouts.
fn blocking_batch() -> Workload {
    let arrivals = Arrivals::BlockingBatch { size: 1_000, work: ms(8) };
    workload([0, 0], &[Group::new(Lock::Mutex, arrivals, Patience::Try)])
}

/// Tries ask for a little more than a semaphore can serve.
fn full_semaphore() -> Workload {
    let arrivals = Arrivals::Poisson { per_second: 1_200 };
    let tries = Group::new(Lock::Semaphore { limit: 100 }, arrivals, Patience::Try);
    workload([10, 10], &[Group { shared: Some(0), hold: ms(100), ..tries }])
}

/// A semaphore with a bounded queue is free, but many grants arrive just after the wait has ended.
fn distant_semaphore() -> Workload {
    let arrivals = Arrivals::Poisson { per_second: 100 };
    let requests = Group::new(Lock::Semaphore { limit: 100 }, arrivals, Patience::MaxWait(ms(50)));
    let requests = Group {
        shared: Some(0),
        hold: ms(50),
        max_waiters: Some(50),
        is_distant: true,
        ..requests
    };
    Workload { jitter: ms(40), ..workload([30, 30], &[requests]) }
}

/// Workers keep the queue a second long. Another session has requests that give up, and bursts of patient jobs.
fn short_waits(patience: fn(Duration) -> Patience) -> Workload {
    let lock = Lock::Semaphore { limit: 10 };
    let jobs = Group::new(lock, Arrivals::Bursts { size: 60 }, patience(ms(5_000)));
    let requests = Group::new(lock, Arrivals::Poisson { per_second: 30 }, patience(ms(200)));
    let workers = Group::new(lock, Arrivals::Workers { count: 100 }, Patience::Forever);
    let groups =
        [jobs, Group { is_impatient: true, ..requests }, Group { sessions: 1..2, ..workers }];
    workload([0, 0], &groups.map(|group| Group { shared: Some(0), hold: ms(100), ..group }))
}

fn workload(round_trips: [u64; 2], groups: &[Group]) -> Workload {
    Workload {
        seed: 0,
        round_trips: round_trips.map(ms),
        jitter: Duration::ZERO,
        groups: groups.to_vec(),
        disturbance: None,
    }
}
