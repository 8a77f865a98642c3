//! Draws a workload from a seed. Rates and waits follow the capacity of each lock, so that most workloads are healthy.
//!
//! A workload has 1 to 64 sessions. Its round trip is 0 to 100 ms, and may change after a second. Two kinds of group are special:
//!
//! - Every tenth seed has an *impatient* group, whose waits are too short for the queue, beside jobs that wait long enough. That
//!   group is only a load for the others, so the bounds don't apply to it.
//! - Every twentieth seed has a *distant* group instead. Its semaphore is free, but round trips vary between 0.4 and 1.6 times
//!   its wait. So those waits may use all their time in a healthy workload.

use std::ops::Range;
use std::time::Duration;

use super::workload::{Arrivals, Disturbance, Group, Lock, Patience, Workload, ms};

/// A check of recovery lasts for several waits, so long ones cost much CPU time.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// Workloads with such a wait, or with more calls a second than this, rarely check recovery, for the same reason.
const MAX_CHEAP_RATE: u32 = 250;

const MAX_SESSIONS: usize = 64;

struct Generator {
    random: fastrand::Rng,
    sessions: usize,
    /// The longer of the two round trips, with its jitter.
    round_trip: Duration,
    groups: Vec<Group>,
}

impl Workload {
    /// The workload of a seed.
    #[must_use]
    pub fn generate(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut round_trips = [(); 2].map(|()| ms(pick(&mut random, &[0, 0, 2, 10, 20, 40, 100])));
        match random.u32(..6) {
            0 => round_trips[1] = round_trips[0],
            1 => round_trips = [Duration::ZERO; 2],
            _ => {}
        }
        let sessions = pick(&mut random, &[1, 1, 1, 2, 2, 4, 16, MAX_SESSIONS]);
        let round_trip = round_trips[0].max(round_trips[1]) + ms(1);
        let mut generator = Generator { random, sessions, round_trip, groups: Vec::new() };
        if seed % 20 == 5 {
            return generator.distant_semaphore(seed);
        }
        if seed.is_multiple_of(10) {
            generator.add_mixed_waits();
        } else {
            for _ in 0..generator.pick(&[1, 1, 1, 1, 1, 2, 2, 3]) {
                generator.add_callers();
            }
        }
        let disturbance = generator.checks_recovery().then(|| generator.disturbance());
        if sessions < MAX_SESSIONS && generator.one_in(25) {
            generator.add_blocking_batch();
        }
        Self { seed, round_trips, jitter: Duration::ZERO, groups: generator.groups, disturbance }
    }
}

impl Generator {
    /// A semaphore with a bounded queue is free, and its round trips are near the length of a wait.
    fn distant_semaphore(mut self, seed: u64) -> Workload {
        let wait = ms(self.pick(&[30, 50, 100, 200]));
        let round_trip = wait * self.pick(&[4, 5, 6, 8]) / 10;
        let jitter = wait * self.pick(&[6, 8]) / 10;
        let arrivals = Arrivals::Poisson { per_second: self.pick(&[100, 200]) };
        let patience = self.pick(&[Patience::MaxWait(wait), Patience::Deadline(wait)]);
        let group = Group {
            shared: Some(0),
            hold: ms(50),
            sessions: self.some_sessions(),
            max_waiters: Some(self.pick(&[4, 50])),
            is_distant: true,
            ..Group::new(Lock::Semaphore { limit: 200 }, arrivals, patience)
        };
        Workload {
            seed,
            round_trips: [round_trip; 2],
            jitter,
            groups: vec![group],
            disturbance: None,
        }
    }

    fn add_callers(&mut self) {
        match self.random.u32(..16) {
            0..2 => self.add_free_locks(),
            2..4 => self.add_batches(),
            4 => self.add_busy_service(),
            5 => self.add_coordination(),
            6..8 => self.add_waiters(),
            8..11 => self.add_shedding(),
            11..14 => self.add_patient_rivals(),
            14 => self.add_readers_and_writers(),
            _ => self.add_second_choices(),
        }
    }

    fn add_free_locks(&mut self) {
        let arrivals = Arrivals::Poisson { per_second: self.pick(&[20, 50, 150]) };
        let lock = self.any_lock();
        let group = self.callers_of_free_locks(lock, arrivals);
        self.groups.push(group);
    }

    fn add_batches(&mut self) {
        let lock = self.any_lock();
        let calls = self.pick(&[50, 200, 200, 600, 600, 1_500]);
        let size = calls / calls_per_request(lock);
        let group = self.callers_of_free_locks(lock, Arrivals::Batches { size });
        self.groups.push(group);
    }

    /// One session with many calls in flight, which now and then come in bursts.
    fn add_busy_service(&mut self) {
        let per_second = self.pick(&[500, 800]);
        for arrivals in [Arrivals::Poisson { per_second }, Arrivals::Batches { size: 200 }] {
            let group = self.callers_of_free_locks(Lock::Mutex, arrivals);
            self.groups.push(Group { sessions: 0..1, ..group });
        }
    }

    /// It has a session of its own, because no wait beside it would be healthy.
    fn add_blocking_batch(&mut self) {
        let size = self.pick(&[300, 1_000]);
        let arrivals = Arrivals::BlockingBatch { size, work: ms(self.pick(&[1, 8])) };
        let sessions = self.sessions..self.sessions + 1;
        self.groups.push(Group { sessions, ..Group::new(Lock::Mutex, arrivals, Patience::Try) });
    }

    fn add_coordination(&mut self) {
        let lock = self.pick(&[Lock::Latch, Lock::Role, Lock::Job]);
        let wait = if lock == Lock::Job { MAX_WAIT } else { self.wait(self.round_trip * 6) };
        let arrivals = Arrivals::Poisson { per_second: 10 };
        let group = Group::new(lock, arrivals, Patience::DropAfter(wait));
        let sessions = self.some_sessions();
        self.groups.push(Group { sessions, ..group });
    }

    /// Waiters, and perhaps tries, use a part of a lock's capacity.
    fn add_waiters(&mut self) {
        let lock = self.any_lock();
        let hold = self.hold(lock);
        let shared = Some(self.groups.len());
        for is_first in [true, false].into_iter().take(self.random.usize(1..=2)) {
            let arrivals = self.load(lock, hold, &[0.1, 0.25, 0.4]);
            let turns = 1 + 8 / permits(lock);
            let waits = is_first || self.one_in(2);
            let expected = waits.then_some((hold + self.round_trip) * turns);
            let group = self.callers(lock, arrivals, expected);
            self.groups.push(Group { shared, hold, ..group });
        }
    }

    /// Tries, or waiters with `max_waiters`, ask for about as much as a lock can serve, or for more.
    fn add_shedding(&mut self) {
        let lock = if self.one_in(2) { self.semaphore() } else { self.any_lock() };
        let hold = self.hold(lock).min(ms(150));
        let arrivals = self.load(lock, hold, &[0.7, 1.2, 1.2, 2.0]);
        let max_waiters = self.one_in(3).then(|| self.pick(&[1, 4, permits(lock)]));
        let expected = max_waiters.map(|it| (hold + self.round_trip) * (2 + it / permits(lock)));
        let group = self.callers(lock, arrivals, expected);
        self.groups.push(Group { shared: Some(self.groups.len()), hold, max_waiters, ..group });
    }

    /// Requests use a part of a lock, and workers without a time limit keep its queue occupied.
    fn add_patient_rivals(&mut self) {
        let exclusive = self.pick(&[Lock::Mutex, Lock::Fair, Lock::Write]);
        let limit = self.pick(&[3, 5, 5, 10]);
        let lock = if self.one_in(6) { exclusive } else { Lock::Semaphore { limit } };
        let hold = ms(6) * permits(lock);
        let turn = hold + self.round_trip;
        let mut turns = self.pick(&[2, 6, 6, 8, 8, 16]);
        while turns > 2 && turn * turns * 4 > MAX_WAIT {
            turns -= 1;
        }
        let arrivals = self.load(lock, hold, &[0.2, 0.35, 0.4]);
        let requests = self.callers(lock, arrivals, Some(turn * (2 * turns + 4 / permits(lock))));
        let workers = self.workers(lock, permits(lock) * turns);
        let shared = Some(self.groups.len());
        self.groups.extend([requests, workers].map(|group| Group { shared, hold, ..group }));
    }

    /// Workers keep a queue occupied. Jobs wait long enough for it, and the requests of the same sessions give up.
    fn add_mixed_waits(&mut self) {
        let limit = self.pick(&[5, 10, 20]);
        let exclusive = self.pick(&[Lock::Mutex, Lock::Write]);
        let lock = if self.one_in(5) { exclusive } else { Lock::Semaphore { limit } };
        let hold = ms(7) * permits(lock);
        let turn = hold + self.round_trip;
        let mut turns = self.pick(&[40, 60, 80]) / permits(lock);
        while turns > 2 && turn * turns * 5 > MAX_WAIT {
            turns -= 1;
        }
        let count = permits(lock) * turns;
        let steady = self.load(lock, hold, &[0.1, 0.3]);
        let arrivals = if self.one_in(3) { steady } else { Arrivals::Bursts { size: count } };
        let mut jobs = self.callers(lock, arrivals, Some(turn * turns * 2));
        jobs.sessions = if self.one_in(3) { jobs.sessions } else { 0..1 };
        // Usually the workers have a session of their own, which is never throttled.
        self.sessions += 1;
        let mut workers = self.workers(lock, count);
        if !self.one_in(3) {
            workers.sessions = self.sessions - 1..self.sessions;
        }
        let short_wait = turn * turns / self.pick(&[2, 4, 8]);
        let requests = Group {
            arrivals: Arrivals::Poisson { per_second: self.pick(&[30, 30, 100, 300]) },
            patience: self.patience(short_wait),
            is_impatient: true,
            ..jobs.clone()
        };
        let shared = Some(self.groups.len());
        self.groups.extend([jobs, requests, workers].map(|group| Group { shared, hold, ..group }));
    }

    fn add_readers_and_writers(&mut self) {
        let count = self.random.u32(1..=3);
        let writers = Group { hold: ms(self.pick(&[10, 50])), ..self.workers(Lock::Write, count) };
        let arrivals = Arrivals::Poisson { per_second: self.pick(&[50, 250]) };
        let expected = (writers.hold + self.round_trip) * (2 * count + 1);
        let readers = self.callers(Lock::Read, arrivals, Some(expected));
        let shared = Some(self.groups.len());
        self.groups.extend([readers, writers].map(|group| Group { shared, ..group }));
    }

    fn add_second_choices(&mut self) {
        let busy = self.groups.len();
        let holders = Group { hold: ms(100), ..self.workers(Lock::Mutex, 2) };
        let tries = self.callers(Lock::Mutex, Arrivals::Batches { size: 4 }, None);
        self.groups.extend([holders, tries].map(|group| Group { shared: Some(busy), ..group }));
        let arrivals = Arrivals::Poisson { per_second: self.pick(&[30, 100]) };
        let group = self.callers(Lock::SecondChoice { busy }, arrivals, None);
        self.groups.push(group);
    }

    fn checks_recovery(&mut self) -> bool {
        let rate: u32 = self.groups.iter().map(calls_per_second).sum();
        let has_long_wait = self.groups.iter().any(|it| it.patience.limit() == Some(MAX_WAIT));
        if rate > MAX_CHEAP_RATE || has_long_wait { self.one_in(8) } else { !self.one_in(4) }
    }

    fn disturbance(&mut self) -> Disturbance {
        let is_open_loop = |number: &usize| self.groups[*number].patience != Patience::Forever;
        let candidates: Vec<_> = (0..self.groups.len()).filter(is_open_loop).collect();
        let group = self.pick(&candidates);
        let Group { lock, shared, patience, .. } = self.groups[group];
        if self.one_in(3) {
            return Disturbance::Stall { span: ms(self.pick(&[100, 500, 1_200, 2_500])) };
        }
        // A session stays overloaded only if requests go on arriving while earlier ones time out.
        let long = patience.limit().map_or(ms(1_000), |wait| (wait * 2).max(ms(1_000)));
        let (calls_per_second, span) = match shared {
            Some(_) => self.pick(&[(200, long), (300, long), (500, long), (20_000, ms(30))]),
            // A peak for free locks has to exceed the capacity of the server.
            None => (40_000, ms(self.pick(&[10, 15, 50]))),
        };
        let per_second = calls_per_second / calls_per_request(lock);
        Disturbance::Peak { group, per_second, span }
    }

    fn callers_of_free_locks(&mut self, lock: Lock, arrivals: Arrivals) -> Group {
        let expected = (!self.one_in(3)).then_some(self.round_trip * 3 + ms(30));
        self.callers(lock, arrivals, expected)
    }

    /// Waiters whose longest wait should be about `expected`, or tries.
    fn callers(&mut self, lock: Lock, arrivals: Arrivals, expected: Option<Duration>) -> Group {
        let patience = expected.map_or(Patience::Try, |expected| {
            let wait = self.wait(expected);
            self.patience(wait)
        });
        Group {
            sessions: self.some_sessions(),
            max_waiters: self.one_in(8).then(|| self.pick(&[100, 400])),
            has_labels: self.one_in(5),
            cancel_percent: self.pick(&[0, 0, 0, 0, 5, 30]),
            ..Group::new(lock, arrivals, patience)
        }
    }

    fn patience(&mut self, wait: Duration) -> Patience {
        let other = self.pick(&[Patience::Deadline(wait), Patience::DropAfter(wait)]);
        self.pick(&[Patience::MaxWait(wait), other])
    }

    fn workers(&mut self, lock: Lock, count: u32) -> Group {
        let group = Group::new(lock, Arrivals::Workers { count }, Patience::Forever);
        Group { sessions: self.some_sessions(), ..group }
    }

    fn wait(&mut self, expected: Duration) -> Duration {
        (expected * self.pick(&[5, 5, 8]) / 2).clamp(ms(self.pick(&[100, 200, 1_000])), MAX_WAIT)
    }

    /// Longer with more permits, so that no lock serves more than a few hundred requests a second.
    fn hold(&mut self, lock: Lock) -> Duration {
        ms(self.pick(&[3, 5, 10])) * permits(lock) + ms(2)
    }

    /// Requests for one of these shares of a lock's capacity.
    #[expect(clippy::cast_possible_truncation, reason = "a small rate, rounded up")]
    fn load(&mut self, lock: Lock, hold: Duration, shares: &[f64]) -> Arrivals {
        let capacity = f64::from(permits(lock)) / (hold + self.round_trip).as_secs_f64();
        Arrivals::Poisson { per_second: (capacity * self.pick(shares)).ceil() as u32 }
    }

    fn any_lock(&mut self) -> Lock {
        let semaphore = self.semaphore();
        let multi = Lock::Multi { members: self.pick(&[2, 2, 4, 10]) };
        let rare = self.pick(&[Lock::Read, Lock::Write, Lock::Quorum]);
        self.pick(&[Lock::Mutex, Lock::Fair, semaphore, multi, rare])
    }

    fn semaphore(&mut self) -> Lock {
        Lock::Semaphore { limit: self.pick(&[3, 10, 30, 100]) }
    }

    fn some_sessions(&mut self) -> Range<usize> {
        match self.random.u32(..4) {
            0 => 0..1,
            1 => self.sessions / 2..self.sessions,
            _ => 0..self.sessions,
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        pick(&mut self.random, choices)
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.random.u32(..count) == 0
    }
}

fn pick<T: Copy>(random: &mut fastrand::Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}

fn permits(lock: Lock) -> u32 {
    if let Lock::Semaphore { limit } = lock { limit } else { 1 }
}

/// Without those of workers, whose rate depends on the lock.
fn calls_per_second(group: &Group) -> u32 {
    let requests = match group.arrivals {
        Arrivals::Poisson { per_second } => per_second,
        Arrivals::Batches { size } | Arrivals::Bursts { size } => size / 2,
        Arrivals::BlockingBatch { .. } | Arrivals::Workers { .. } => 0,
    };
    requests * calls_per_request(group.lock)
}

/// The most calls that the batches can begin at once in one of these sessions.
pub(super) fn calls_in_batches(workload: &Workload, sessions: Range<usize>) -> u32 {
    let calls = |group: &Group| {
        let Arrivals::Batches { size } = group.arrivals else { return 0 };
        size * calls_per_request(group.lock)
    };
    let in_session = |session: usize| {
        workload.groups.iter().filter(|it| it.sessions.contains(&session)).map(calls).sum()
    };
    sessions.map(in_session).max().unwrap_or_default()
}

/// Roughly, as a multiple of the calls for a mutex.
fn calls_per_request(lock: Lock) -> u32 {
    match lock {
        Lock::Multi { members } => members,
        Lock::SecondChoice { .. } | Lock::Quorum | Lock::Latch | Lock::Job => 3,
        Lock::Mutex
        | Lock::Fair
        | Lock::Read
        | Lock::Write
        | Lock::Semaphore { .. }
        | Lock::Role => 1,
    }
}
