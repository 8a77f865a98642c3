//! Read-write locks: many readers or one writer (I13).

mod exchange;

use std::ops::Deref;
use std::time::Duration;

use leasehold_runtime::engine::Request;
use leasehold_runtime::{Guard, Mode};
use leasehold_rwlock::{AcquireError, LockOptions, LostReason, RwLock};
use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::join;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{HAND_OVER, assert_after, play, spawn};

/// The lock and the client that uses it.
struct Lock {
    client: Client,
    lock: RwLock,
}

impl Lock {
    fn of(client: &Client, options: LockOptions) -> Self {
        let lock = RwLock::with_options(client.session(), "lock", options).unwrap();
        Self { client: client.clone(), lock }
    }

    async fn new(rig: &Rig) -> Self {
        Self::of(&rig.client().await, LockOptions::default())
    }

    async fn two(rig: &Rig) -> [Self; 2] {
        [Self::new(rig).await, Self::new(rig).await]
    }

    fn with(&self, options: LockOptions) -> Self {
        Self::of(&self.client, options)
    }

    /// How many readers and writers hold the lock.
    async fn counts(&self) -> (usize, usize) {
        let holders = self.holders().await.unwrap();
        let writers = holders.iter().filter(|holder| holder.exclusive).count();
        (holders.len() - writers, writers)
    }

    /// Spawns a task that acquires the lock, and waits until it is in the queue. The task returns the guard and the
    /// time.
    async fn waiter<M: Mode>(&self, side: &Request<M>) -> JoinHandle<(Guard<M>, Instant)> {
        let before = self.queue().await.unwrap().length;
        let acquiring = side.acquire_within(HOUR);
        let waiting = async move { (acquiring.await.unwrap(), Instant::now()) };
        let waiting = spawn(&self.client, waiting);
        while self.queue().await.unwrap().length == before {
            assert!(!waiting.is_finished(), "it does not have to wait");
            sleep(MS).await;
        }
        waiting
    }
}

impl Deref for Lock {
    type Target = RwLock;

    fn deref(&self) -> &RwLock {
        &self.lock
    }
}

#[test]
fn writer_excludes_everybody_but_its_owner() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        for reads_last in [true, false] {
            let writing = ours.write().acquire().await.unwrap();
            let owner = writing.owner().clone();
            let again = ours.write().by(&owner).try_acquire().await.unwrap().unwrap();
            let reading = ours.read().by(&owner).try_acquire().await.unwrap().unwrap();
            assert_eq!(ours.counts().await, (1, 2));
            again.release().await.unwrap();
            for stranger in [&ours, &theirs] {
                assert!(stranger.read().try_acquire().await.unwrap().is_none());
                assert!(stranger.write().try_acquire().await.unwrap().is_none());
            }
            if reads_last {
                writing.release().await.unwrap();
                assert_eq!(ours.counts().await, (1, 0));
                assert!(theirs.write().try_acquire().await.unwrap().is_none());
                let other = theirs.read().try_acquire().await.unwrap().expect("both read");
                other.release().await.unwrap();
                reading.release().await.unwrap();
            } else {
                reading.release().await.unwrap();
                assert_eq!(ours.counts().await, (0, 1));
                assert!(theirs.read().try_acquire().await.unwrap().is_none());
                writing.release().await.unwrap();
            }
            assert!(!ours.is_locked().await.unwrap());
        }
    });
}

/// A writer that also wants to read, without naming its owner, waits for itself. Two readers that both want to
/// write wait for each other.
#[test]
fn waiting_for_own_lock_times_out() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let writing = ours.write().acquire().await.unwrap();
        let refused = ours.read().acquire_within(SECOND).await.unwrap_err();
        assert!(waited_for_own_session(&refused), "{refused:?}");
        writing.release().await.unwrap();

        let [one, two] =
            [ours.read().acquire().await.unwrap(), theirs.read().acquire().await.unwrap()];
        let [first, second] = [ours.write().by(one.owner()), theirs.write().by(two.owner())];
        let (first, second) = join!(first.acquire_within(SECOND), second.acquire_within(SECOND));
        for refused in [first.unwrap_err(), second.unwrap_err()] {
            assert!(waited_for_own_session(&refused), "{refused:?}");
        }
        let writer = ours.waiter(&ours.write().by(one.owner())).await;
        let released = Instant::now();
        two.release().await.unwrap();
        assert_after(released, writer.await.unwrap().1, Duration::ZERO);
        assert!(one.is_held(), "the owner only waits for other readers");
    });
}

fn waited_for_own_session(error: &AcquireError) -> bool {
    matches!(error, AcquireError::TimedOut { held_by_this_session: true, .. })
}

#[test]
fn writer_waits_for_the_longest_read_lease() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let start = Instant::now();
        let long = ours.with(LockOptions::default().fixed(MINUTE)).read().acquire().await.unwrap();
        sleep(10 * SECOND).await;
        let brief = theirs.with(LockOptions::default().fixed(20 * SECOND));
        let (brief, released) =
            (brief.read().acquire().await.unwrap(), brief.read().acquire().await.unwrap());
        let writer = theirs.waiter(theirs.write()).await;
        released.release().await.unwrap();
        assert_eq!(brief.lost().await, LostReason::Expired);
        sleep_until(start + 50 * SECOND).await;
        assert!(long.is_held());
        assert_after(start, writer.await.unwrap().1, MINUTE);
    });
}

#[test]
fn writer_that_enters_again_keeps_the_longer_lease() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        for leases in [[20, 60], [60, 20]] {
            let start = Instant::now();
            let [first, second] =
                leases.map(|lease| ours.with(LockOptions::default().fixed(lease * SECOND)));
            let first = first.write().acquire().await.unwrap();
            let second = second.write().by(first.owner()).acquire().await.unwrap();
            let (next, granted) = theirs.waiter(theirs.read()).await.await.unwrap();
            assert_after(start, granted, MINUTE);
            assert!(!first.is_held() && !second.is_held());
            next.release().await.unwrap();
        }
    });
}

/// This needs several calls, because each renews up to 128 holds.
#[test]
fn hundreds_of_readers_are_renewed() {
    play(Kind::Read, async |rig| {
        let mut guards = Vec::new();
        for _ in 0..3 {
            let lock = Lock::new(rig).await;
            for _ in 0..200 {
                guards.push(lock.read().acquire().await.unwrap());
            }
        }
        sleep(9 * MINUTE).await;
        for guard in guards {
            guard.release().await.expect("it is still held");
        }
    });
}

#[test]
fn both_holds_of_an_owner_are_renewed() {
    play(Kind::Write, async |rig| {
        let lock = Lock::new(rig).await;
        let writing = lock.write().acquire().await.unwrap();
        let reading = lock.read().by(writing.owner()).acquire().await.unwrap();
        sleep(5 * MINUTE).await;
        writing.release().await.expect("it is still held");
        sleep(4 * MINUTE).await;
        reading.release().await.expect("it is still held");
    });
}

/// The first writer releases the lock, or its lease ends. Readers behind the second writer have to wait.
#[test]
fn readers_before_the_next_writer_enter_together() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        for is_silent in [false, true] {
            let start = Instant::now();
            let silent = ours.with(LockOptions::default().fixed(MINUTE));
            let writing = silent.write().acquire().await.unwrap();
            let mut readers = Vec::new();
            for _ in 0..100 {
                readers.push(theirs.waiter(theirs.read()).await);
            }
            let writer = theirs.waiter(theirs.write()).await;
            let late = theirs.waiter(theirs.read()).await;
            let pushed = theirs.client.session().statistics().pushed_grants;
            let ended = if is_silent { start + MINUTE } else { Instant::now() };
            if !is_silent {
                writing.release().await.unwrap();
            }
            let mut guards = Vec::new();
            for reader in readers {
                let (guard, granted) = reader.await.unwrap();
                assert_after(ended, granted, Duration::ZERO);
                guards.push(guard);
            }
            if !is_silent {
                let pushed = theirs.client.session().statistics().pushed_grants - pushed;
                assert_eq!(pushed, 100, "the release sends a message to each reader");
            }
            assert!(!writer.is_finished() && !late.is_finished());
            for guard in guards {
                guard.release().await.unwrap();
            }
            writer.await.unwrap().0.release().await.unwrap();
            late.await.unwrap().0.release().await.unwrap();
        }
    });
}

/// At any time, somebody is reading.
#[test]
fn stream_of_readers_does_not_starve_a_writer() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let mut readers = JoinSet::new();
        for number in 0..10 {
            let side = ours.read().clone();
            readers.spawn(async move {
                sleep(number * 5 * MS).await;
                loop {
                    let guard = side.acquire().await.unwrap();
                    sleep(50 * MS).await;
                    guard.release().await.unwrap();
                }
            });
        }
        for _ in 0..5 {
            sleep(SECOND).await;
            assert!(ours.counts().await.0 > 5);
            let start = Instant::now();
            let guard = theirs.write().acquire().await.unwrap();
            assert!(start.elapsed() <= 50 * MS + 2 * HAND_OVER, "{:?}", start.elapsed());
            guard.release().await.unwrap();
        }
        readers.shutdown().await;
    });
}

/// The next release skips the dead writer. Without a release, the server skips it after 10 s without a check.
#[test]
fn dead_writer_does_not_keep_readers_out() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        for somebody_releases in [true, false] {
            let held = ours.read().acquire().await.unwrap();
            let dying = Lock::of(&rig.client().await, LockOptions::default());
            let dead = dying.waiter(dying.write()).await;
            let reader = theirs.waiter(theirs.read()).await;
            rig.kill(&dying.client);
            let killed = Instant::now();
            let held = if somebody_releases {
                held.release().await.unwrap();
                None
            } else {
                Some(held)
            };
            let waited = reader.await.unwrap().1 - killed;
            let longest = if somebody_releases { HAND_OVER } else { 11 * SECOND + HAND_OVER };
            assert!(waited <= longest, "{waited:?}");
            assert!(held.is_none_or(|held| held.is_held()) && !dead.is_finished());
        }
    });
}

#[test]
fn writer_that_gives_up_admits_readers() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let held = ours.read().acquire().await.unwrap();
        for is_dropped in [true, false] {
            let acquiring = ours.write().acquire_within(10 * SECOND);
            let writer = async move { acquiring.await.is_ok() };
            let writer = spawn(&ours.client, writer);
            sleep(SECOND).await;
            let reader = theirs.waiter(theirs.read()).await;
            if is_dropped {
                writer.abort();
            } else {
                assert!(!writer.await.unwrap());
            }
            let left = Instant::now();
            let (guard, granted) = reader.await.unwrap();
            assert!(granted <= left + HAND_OVER, "{:?}", granted - left);
            guard.release().await.unwrap();
        }
        held.release().await.unwrap();
    });
}

/// Other readers are not affected.
#[test]
fn dead_readers_are_gone_after_their_lease() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let living = ours.read().acquire().await.unwrap();
        let mut dying = Vec::new();
        for _ in 0..20 {
            let client = rig.client().await;
            let lock = Lock::of(&client, LockOptions::default());
            let first = lock.read().acquire().await.unwrap();
            for _ in 0..3 {
                drop(lock.read().by(first.owner()).acquire().await.unwrap().detach());
            }
            dying.push((lock, first));
        }
        sleep(MINUTE).await;
        dying.iter().for_each(|(lock, _)| rig.kill(&lock.client));
        let writer = theirs.waiter(theirs.write()).await;
        sleep(31 * SECOND).await;
        assert_eq!(ours.counts().await, (1, 0));
        sleep(MINUTE).await;
        assert!(!writer.is_finished() && living.is_held());
        let released = Instant::now();
        living.release().await.unwrap();
        assert_after(released, writer.await.unwrap().1, Duration::ZERO);
    });
}

#[test]
fn force_release_ends_one_side_only() {
    play(Kind::Write, async |rig| {
        let [ours, operator] = Lock::two(rig).await;
        let writing = ours.write().acquire().await.unwrap();
        assert!(operator.force_release(|holder| !holder.exclusive).await.unwrap().is_empty());
        assert!(operator.adopt_read(writing.owner()).await.is_err(), "the owner does not read");
        let reading = ours.read().by(writing.owner()).acquire().await.unwrap();
        let ended = operator.force_release(|holder| holder.exclusive).await.unwrap();
        assert_eq!(ended[0].trace, writing.trace());
        assert_eq!(writing.lost().await, LostReason::ForceReleased);
        assert!(reading.is_held());
        assert_eq!(operator.counts().await, (1, 0));
        assert!(operator.force_release(|holder| holder.exclusive).await.unwrap().is_empty());
        assert_eq!(operator.force_release(|holder| !holder.exclusive).await.unwrap().len(), 1);
        assert_eq!(reading.lost().await, LostReason::ForceReleased);
    });
}

/// The owner still reads when it releases the write lock.
#[test]
fn hold_at_least_excludes_others_after_a_writer() {
    play(Kind::Write, async |rig| {
        let [ours, theirs] = Lock::two(rig).await;
        let ours = ours.with(LockOptions::default().hold_at_least(MINUTE));
        let start = Instant::now();
        let writing = ours.write().acquire().await.unwrap();
        let owner = writing.owner().clone();
        let reading = theirs.read().by(&owner).acquire().await.unwrap();
        writing.release().await.unwrap();
        let again = ours.write().by(&owner).try_acquire().await.unwrap();
        again.expect("the owner can acquire it").release().await.unwrap();
        reading.release().await.unwrap();
        let (next, granted) = theirs.waiter(theirs.read()).await.await.unwrap();
        assert!(granted - start >= MINUTE, "{:?}", granted - start);
        next.release().await.unwrap();
    });
}
