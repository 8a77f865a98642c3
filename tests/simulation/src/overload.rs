//! The numbers of an overloaded run.
//!
//! Simulated time is cheap, but calls are not. So the server is some dozen times slower than a real one, and rates and
//! holds are scaled to match.
//!
//! One to four clients get 300 to 2,000 requests a second, for 1, 5 or 100 locks. In a few runs, a fleet of 24 saturates
//! its server. Half of the runs have faults. Each client also has a waiter without a time limit, and uses a free lock beside
//! a single overloaded one. Half of the clients shut down in the middle of the load.

use std::time::Duration;

use leasehold_runtime::Name;

use crate::lock_state::LOCK;
use crate::primitive::Primitive;

/// The runs of seeds that are multiples of this are overloaded.
pub const SEEDS_PER_OVERLOAD: u64 = 67;

/// A session owns the places if four equal waiters give up within 250 ms. At this many a second, chance cannot prevent that.
const IN_NUMBERS: f64 = 100.0;

/// The usual windows of this many sessions add up to 1.5 s of a server's time.
const FLEET: u32 = 24;

/// How the requests of a run give up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    TimesOut,
    /// The caller has a time limit of its own, and drops the future.
    IsDropped,
    FailsOpen,
    Tries,
    MaxWaiters,
}

/// Requests arrive at a fixed rate, which is far more than their locks can serve.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Overload {
    primitive: Primitive,
    /// The time that a server needs for a call.
    pub(crate) cost: Duration,
    pub(crate) clients: u32,
    /// The requests of all clients in a second.
    pub(crate) rate: u32,
    pub(crate) ways: &'static [Way],
    /// The longest wait of a request that has a time limit.
    pub(crate) wait: Duration,
    /// Whether some requests wait only half as long.
    pub(crate) has_short_waits: bool,
    pub(crate) hold: Duration,
    pub(crate) lease: Duration,
    /// The number of locks among which the requests are spread.
    pub(crate) locks: u32,
    /// How many requests each lock serves at a time.
    pub(crate) limit: u32,
    /// For how long requests arrive.
    pub(crate) length: Duration,
    /// Faults happen during this first part of that time.
    pub(crate) faults: Duration,
}

impl Overload {
    /// The primitives whose acquires wait in a queue of one lock.
    pub(crate) const PRIMITIVES: [Primitive; 4] =
        [Primitive::Mutex, Primitive::FairLock, Primitive::RwLock, Primitive::Semaphore];

    /// A run with a quarantine has no fleet, whose short leases would need all of the server's time for renewals.
    pub(crate) fn draw(
        primitive: Primitive,
        has_quarantine: bool,
        random: &mut fastrand::Rng,
    ) -> Self {
        use Way::{FailsOpen, IsDropped, MaxWaiters, TimesOut, Tries};
        const WAYS: [Way; 5] = [TimesOut, IsDropped, FailsOpen, Tries, MaxWaiters];
        let way = random.usize(0..=WAYS.len());
        let mut one_of = |all: &[u32]| *random.choice(all).expect("the list is not empty");
        let ms = |ms: u32| Duration::from_millis(ms.into());
        // A few runs last until the faults excuse nothing any more.
        let (length, faults) = match one_of(&[0, 0, 0, 0, 1, 1, 1, 2]) {
            0 => (ms(5_000), Duration::ZERO),
            1 => (ms(5_000), ms(4_000)),
            _ => (ms(17_000), ms(2_000)),
        };
        // The bounds of a session count calls. So the backlog of all clients takes the same time, however many there are.
        let clients = one_of(&[1, 1, 2, 4]);
        let one_lock = Self {
            primitive,
            cost: ms(2) / clients,
            clients,
            rate: one_of(&[300, 1_000, 2_000]),
            ways: WAYS.get(way..=way).unwrap_or(&WAYS),
            wait: ms(one_of(&[400, 600, 1_000])),
            has_short_waits: one_of(&[0, 0, 1]) == 1,
            hold: ms(one_of(&[200, 400])),
            lease: ms(5_000),
            locks: 1,
            limit: if primitive == Primitive::Semaphore { one_of(&[2, 5]) } else { 1 },
            length,
            faults,
        };
        let drawn = match one_of(&[1, 1, 1, 1, 5, 100]) {
            1 => one_lock,
            100 if !has_quarantine && one_of(&[0, 1]) == 1 => Self {
                cost: ms(2),
                clients: FLEET,
                rate: 800, // four times what the server can serve
                wait: ms(2_000),
                hold: ms(1_000) * one_lock.limit,
                // With short leases, the renewals of so many holds would alone need all of the server's time.
                lease: ms(30_000),
                locks: 150,
                // So slow a server needs longer to reconnect a fleet than a fault excuses.
                faults: Duration::ZERO,
                ..one_lock
            },
            locks => Self {
                cost: ms(1),
                clients: clients.min(2),
                rate: 2_000,
                wait: ms(1_000),
                hold: ms(1_000) * one_lock.limit,
                locks,
                ..one_lock
            },
        };
        Self { length: length.max(drawn.onset() + drawn.period() + ms(100)), ..drawn }
    }

    /// The requests in a second that a client makes for one lock, and that may take places of their own although they
    /// wait: the few that are equal to no other, and all of a kind that is too rare.
    pub(crate) fn own_places(&self) -> f64 {
        let (all, if_rare) = (self.rate_for_a_lock(), |it| if it < IN_NUMBERS { it } else { 0.0 });
        let readers = if self.primitive == Primitive::RwLock { all / 4.0 } else { 0.0 };
        0.03 * all + if_rare(readers) + if_rare(all - readers)
    }

    /// Whether the waiters are those of a fair lock, so that no session may own their places.
    pub(crate) fn has_only_own_places(&self) -> bool {
        self.primitive == Primitive::FairLock && self.ways != [Way::Tries]
    }

    /// Whether most tries can share a refusal. A grant needs calls of its own, and nothing limits the grants to readers.
    pub(crate) fn refuses_most(&self) -> bool {
        self.locks == 1 && self.primitive != Primitive::RwLock
    }

    fn rate_for_a_lock(&self) -> f64 {
        f64::from(self.rate) / f64::from(self.clients * self.locks)
    }

    /// The server becomes slow after this time. Otherwise it would need seconds just to open the sessions of a fleet.
    pub(crate) fn opening(&self) -> Duration {
        Duration::from_millis(if self.clients == FLEET { 500 } else { 0 })
    }

    /// Overload shows only when the first waiters give up. By this time, those of the first wait have left the queue.
    pub(crate) fn onset(&self) -> Duration {
        self.wait * 4 + Duration::from_millis(500)
    }

    /// After the onset, the checker judges periods of this length. Holds that begin together also end together, so less than
    /// one hold could show only their hand-over.
    pub(crate) fn period(&self) -> Duration {
        self.hold.max(Duration::from_millis(2_500))
    }
}

/// Returns the name and the main key of one of the locks. The checker watches the first one, and all are in its slot.
pub(crate) fn lock(primitive: Primitive, number: u32) -> (Name, String) {
    let key = primitive.key(LOCK);
    match number {
        0 => (LOCK.into(), key),
        _ => (Name::in_group(LOCK, number.to_string()), format!("{key}={number}")),
    }
}
