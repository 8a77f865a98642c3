//! Latches: they open when their count reaches zero, and not before (I15).

mod arrivals;
mod batches;

use std::ops::Deref;
use std::time::Duration;

use leasehold_latch::{LARGEST_COUNT, LONGEST_ID, Latch, LatchError, LatchOptions};
use leasehold_runtime::BackendErrorKind;
use leasehold_testing::Bytes;
use leasehold_tests::scenarios::{Client, Kind, Rig, eventually};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{HAND_OVER, assert_after, call_twice, silence_inbox, spawn};

/// A latch and the client that uses it.
struct Gate {
    client: Client,
    latch: Latch,
}

type Waiter = JoinHandle<(Result<(), LatchError>, Instant)>;

impl Gate {
    fn of(client: &Client, options: LatchOptions) -> Self {
        let latch = Latch::with_options(client.session(), "gate", options).unwrap();
        Self { client: client.clone(), latch }
    }

    async fn new(rig: &Rig) -> Self {
        Self::of(&rig.client().await, LatchOptions::default())
    }

    async fn two(rig: &Rig) -> [Self; 2] {
        [Self::new(rig).await, Self::new(rig).await]
    }

    /// Spawns tasks that wait for the latch, and returns when all of them are registered. Each task returns the result
    /// and the time.
    async fn waiters(&self, count: usize) -> Vec<Waiter> {
        let waiters = (0..count).map(|_| self.begin_to_wait()).collect();
        sleep(2 * SECOND).await;
        waiters
    }

    async fn waiter(&self) -> Waiter {
        self.waiters(1).await.remove(0)
    }

    fn begin_to_wait(&self) -> Waiter {
        let latch = self.latch.clone();
        spawn(&self.client, async move { (latch.wait_within(HOUR).await, Instant::now()) })
    }
}

impl Deref for Gate {
    type Target = Latch;

    fn deref(&self) -> &Latch {
        &self.latch
    }
}

/// Runs a scenario in simulated time. Afterwards, no client may be registered as a waiter.
fn play(scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static) {
    crate::client::play(Kind::Mutex, async move |rig: &Rig| {
        scenario(rig).await;
        let (_, server) = rig.simulation();
        let registered = async || server.snapshot().keys().any(|key| key.0.ends_with(b":waiters"));
        eventually("no waiter is registered", async || !registered().await).await;
        // Open latches remain for an hour. The test does not wait for that.
        rig.lose_data().await;
    });
}

/// One call wakes more than a hundred processes, although one of them is dead. Then the latch stays
/// open.
#[test]
fn open_latch_wakes_all_waiters() {
    play(async |rig| {
        let [opener, late] = Gate::two(rig).await;
        assert!(opener.arm(5).await.unwrap());
        let dying = Gate::of(&rig.client().await, LatchOptions::default());
        let dead = dying.waiter().await;
        rig.kill(&dying.client);
        let mut waiters = Vec::new();
        for _ in 0..120 {
            waiters.push(Gate::new(rig).await.begin_to_wait());
        }
        waiters.extend(late.waiters(50).await);
        for left in [4, 3, 2, 1] {
            assert_eq!(opener.count_down().await.unwrap(), left);
            assert_eq!(late.count().await.unwrap(), left);
        }
        assert!(waiters.iter().all(|waiter| !waiter.is_finished()));
        let start = Instant::now();
        assert_eq!(opener.count_down().await.unwrap(), 0);
        for waiter in waiters {
            let (ended, at) = waiter.await.unwrap();
            ended.unwrap();
            assert_after(start, at, Duration::ZERO);
        }
        sleep(50 * MINUTE).await;
        late.wait_within(Duration::ZERO).await.unwrap();
        assert_eq!(late.count_down().await.unwrap(), 0);
        assert!(!dead.is_finished());
    });
}

#[test]
fn unarmed_latch_is_an_error() {
    play(async |rig| {
        let gate = Gate::new(rig).await;
        for count in [2, 7] {
            for ended in [
                gate.wait().await,
                gate.wait_within(Duration::ZERO).await,
                gate.count_down().await.map(drop),
                gate.count_down_as("job").await.map(drop),
                gate.count().await.map(drop),
            ] {
                assert!(matches!(ended, Err(LatchError::NotArmed { .. })), "{ended:?}");
            }
            assert!(!gate.reset().await.unwrap());
            assert!(gate.arm(count).await.unwrap());
            assert!(!gate.arm(count).await.unwrap());
            let other = gate.arm(3).await;
            assert!(matches!(other, Err(LatchError::OtherCount { count: 3, .. })), "{other:?}");
            for left in (0..count).rev() {
                assert_eq!(gate.count_down().await.unwrap(), u64::from(left));
            }
            assert!(!gate.arm(count).await.unwrap(), "it is open");
            assert!(gate.reset().await.unwrap());
        }
    });
}

/// I6: another client can repeat the call. Each repetition returns the same count as the first call.
#[test]
fn repeated_job_counts_once() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        ours.arm(3).await.unwrap();
        for _ in 0..2 {
            for gate in [&ours, &theirs] {
                assert_eq!(gate.count_down_as("one").await.unwrap(), 2);
                assert_eq!(gate.count_down_as("two").await.unwrap(), 1);
            }
        }
        assert_eq!(ours.count().await.unwrap(), 1);
        assert!(theirs.reset().await.unwrap() && theirs.arm(3).await.unwrap());
        assert_eq!(ours.count_down_as("one").await.unwrap(), 2, "a new generation counts again");
    });
}

#[test]
fn reset_ends_only_earlier_waits() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        for _ in 0..5 {
            ours.arm(1).await.unwrap();
            let (early, elsewhere) = (ours.waiter().await, theirs.waiter().await);
            let start = Instant::now();
            assert!(theirs.reset().await.unwrap() && theirs.arm(1).await.unwrap());
            // The message about the reset may still be on its way, but it must not end this wait.
            let late = ours.waiter().await;
            for early in [early, elsewhere] {
                let (ended, at) = early.await.unwrap();
                assert!(matches!(ended, Err(LatchError::Reset { .. })), "{ended:?}");
                assert_after(start, at, Duration::ZERO);
            }
            assert!(!late.is_finished());
            assert_eq!(ours.count_down().await.unwrap(), 0, "this counts in the new generation");
            late.await.unwrap().0.unwrap();
            assert!(ours.reset().await.unwrap());
        }
    });
}

/// The clients that should count down have died. Each count restarts the expiry time.
#[test]
fn abandoned_latch_expires() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        let brief = Gate::of(&ours.client, LatchOptions::default().expires_after(MINUTE));
        for moment in 0..8 {
            brief.arm(2).await.unwrap();
            let waiters = [ours.waiter().await, theirs.waiter().await];
            sleep(30 * SECOND + moment * 125 * MS).await;
            let counted = Instant::now();
            theirs.count_down().await.unwrap();
            for waiter in waiters {
                let (ended, at) = waiter.await.unwrap();
                assert!(matches!(ended, Err(LatchError::Expired { .. })), "{ended:?}");
                assert!(at - counted >= MINUTE, "{:?}", at - counted);
                assert!(at - counted <= MINUTE + SECOND / 2, "{:?}", at - counted);
            }
        }
    });
}

/// A lost latch does not count as open, and the next latch with this name works.
#[test]
fn latch_without_a_key_stays_closed() {
    play(async |rig| {
        let (gate, (_, server)) = (Gate::new(rig).await, rig.simulation());
        for (end, is_lost) in [("", true), (":ids", true), (":waiters", false)] {
            gate.arm(2).await.unwrap();
            gate.count_down_as("job").await.unwrap();
            let waiter = gate.waiter().await;
            server.remove(&Bytes(format!("lh1:latch:{{gate}}{end}").into_bytes()));
            let start = Instant::now();
            let counted = gate.count_down_as("another job").await;
            let (ended, at) = waiter.await.unwrap();
            if is_lost {
                assert!(matches!(counted, Err(LatchError::NotArmed { .. })), "{counted:?}");
                assert!(matches!(ended, Err(LatchError::Expired { .. })), "{ended:?}");
            } else {
                assert_eq!((counted.unwrap(), ended.unwrap()), (0, ()));
                assert!(gate.reset().await.unwrap());
            }
            assert!(at - start <= SECOND + HAND_OVER, "{:?}", at - start);
        }
    });
}

/// I11: a hundred tasks send no more checks than a single one.
#[test]
fn waiters_ask_together_once_a_second() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        for breaks in [false, true] {
            ours.arm(1).await.unwrap();
            let waiters = theirs.waiters(100).await;
            let looks = theirs.client.session().statistics().looks;
            sleep(MINUTE).await;
            let looks = theirs.client.session().statistics().looks - looks;
            assert!((60..=80).contains(&looks), "{looks}");
            if breaks {
                rig.cut(&theirs.client);
            } else {
                silence_inbox(rig, &theirs.client, 10 * SECOND);
            }
            let start = Instant::now();
            ours.count_down().await.unwrap();
            for waiter in waiters {
                let (ended, at) = waiter.await.unwrap();
                ended.unwrap();
                assert!(at - start <= SECOND + HAND_OVER, "{:?}", at - start);
            }
            ours.reset().await.unwrap();
        }
    });
}

#[test]
fn wait_that_ends_leaves_nothing() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        ours.arm(1).await.unwrap();
        let start = Instant::now();
        let ended = ours.wait().await;
        assert!(matches!(ended, Err(LatchError::TimedOut { .. })), "{ended:?}");
        assert_after(start, Instant::now(), 5 * SECOND);
        for moment in 0..10 {
            drop(timeout(moment * MS, ours.wait()).await);
        }
        let (ends, continues) = (ours.waiter().await, theirs.waiter().await);
        ours.client.session().shutdown(SECOND).await.unwrap();
        assert!(matches!(ends.await.unwrap().0, Err(LatchError::Closed)));
        assert!(matches!(ours.count_down().await, Err(LatchError::Closed)));
        assert_eq!(theirs.count_down().await.unwrap(), 0);
        continues.await.unwrap().0.unwrap();
    });
}

/// I6
#[test]
fn calls_with_a_lost_reply_happen_once() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        ours.arm(1).await.unwrap();
        ours.count_down().await.unwrap();
        ours.reset().await.unwrap();
        let armed = call_twice(rig, &ours.client, ours.arm(3), async {
            assert_eq!(theirs.count().await.unwrap(), 3);
        });
        assert!(armed.await.unwrap());
        let counted = call_twice(rig, &ours.client, ours.count_down(), async {
            assert_eq!(theirs.count().await.unwrap(), 2);
        });
        assert_eq!(counted.await.unwrap(), 2);
        assert_eq!(theirs.count().await.unwrap(), 2);
    });
}

/// I6: the client cannot know whether the first copy counted before the reset, so it gets an error.
#[test]
fn late_copy_ignores_the_next_generation() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        for is_reset in [true, true, false] {
            theirs.arm(5).await.unwrap();
            ours.count_down().await.unwrap();
            let counted = call_twice(rig, &ours.client, ours.count_down_as("job"), async {
                assert_eq!(theirs.count().await.unwrap(), 3);
                if is_reset {
                    assert!(theirs.reset().await.unwrap() && theirs.arm(5).await.unwrap());
                } else {
                    rig.lose_data().await;
                }
            });
            let counted = Box::pin(counted).await;
            if is_reset {
                assert!(matches!(counted, Err(LatchError::Reset { .. })), "{counted:?}");
                assert_eq!(theirs.count().await.unwrap(), 5);
                theirs.reset().await.unwrap();
            } else {
                assert!(matches!(counted, Err(LatchError::Expired { .. })), "{counted:?}");
            }
        }
    });
}

#[test]
fn failed_count_down_reports_its_possible_effect() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        ours.arm(9).await.unwrap();
        ours.count_down().await.unwrap();
        let waiter = theirs.waiter().await;
        rig.silence(&ours.client, MINUTE);
        let counted = ours.client.run(ours.count_down()).await;
        let Err(LatchError::Unknown { source, .. }) = counted else { panic!("{counted:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Unreachable);
        sleep(MINUTE).await;
        assert_eq!(theirs.count().await.unwrap(), 7, "the late copies counted only once");

        rig.simulation().1.restart(MINUTE);
        sleep(SECOND).await;
        for failed in [ours.count_down().await.map(drop), ours.wait_within(SECOND).await] {
            let Err(LatchError::Backend { source, .. }) = failed else { panic!("{failed:?}") };
            assert_eq!(source.kind(), BackendErrorKind::Unreachable);
        }
        sleep(MINUTE).await;
        assert_eq!(ours.count().await.unwrap(), 7);
        assert!(!waiter.is_finished() && ours.reset().await.unwrap());
        assert!(matches!(waiter.await.unwrap().0, Err(LatchError::Reset { .. })));
    });
}

/// Invalid values are refused before anything is sent.
#[test]
fn latch_settings_have_limits() {
    play(async |rig| {
        let (gate, (_, server)) = (Gate::new(rig).await, rig.simulation());
        let before = server.commands();
        for after in [Duration::ZERO, MS / 2, Duration::MAX] {
            let options = LatchOptions::default().expires_after(after);
            let made = Latch::with_options(gate.client.session(), "gate", options);
            assert!(made.is_err_and(|error| error.setting() == "expires_after"));
        }
        for count in [0, LARGEST_COUNT + 1, u32::MAX] {
            assert!(matches!(gate.arm(count).await, Err(LatchError::Config(_))));
        }
        for id in [vec![], vec![7; LONGEST_ID + 1]] {
            assert!(matches!(gate.count_down_as(id).await, Err(LatchError::Config(_))));
        }
        assert_eq!(server.commands(), before);
        assert!(gate.arm(LARGEST_COUNT).await.unwrap());
        let left = gate.count_down_as([0; LONGEST_ID]).await.unwrap();
        assert_eq!(left, u64::from(LARGEST_COUNT) - 1);
    });
}
