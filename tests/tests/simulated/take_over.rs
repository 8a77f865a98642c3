//! Others take over from a holder that is frozen, dead, detached or deadlocked.

use leasehold::{AcquireError, AdoptError, LockOptions, MultiLock, Mutex, Name, RwLock};
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::join;
use tokio::time::{Instant, sleep};

use crate::client::{assert_after, play};

fn accounts(client: &Client, label: &str) -> [Mutex; 2] {
    let options = || LockOptions::default().label(label);
    ["a", "b"].map(|name| Mutex::with_options(client.session(), name, options()).unwrap())
}

#[test]
fn frozen_multi_lock_is_overtaken_on_every_member() {
    play(Kind::Mutex, async |rig| {
        let (frozen, other) = (rig.client().await, rig.client().await);
        let stale = frozen.run(MultiLock::all(accounts(&frozen, "one")).acquire()).await.unwrap();
        frozen.process().freeze();
        let next = MultiLock::all(accounts(&other, "two")).acquire_within(MINUTE).await.unwrap();
        frozen.process().thaw();
        assert!(!stale.is_held());
        for name in ["a", "b"].map(Name::new) {
            assert!(next.fencing_token(&name).unwrap() > stale.fencing_token(&name).unwrap());
        }
        assert_eq!(frozen.run(stale.release()).await.unwrap_err().failed().count(), 2);
        next.release().await.unwrap();
    });
}

/// This is the deadlock that a multi-lock avoids.
#[test]
fn crossed_mutexes_time_out_and_name_their_holders() {
    play(Kind::Mutex, async |rig| {
        let [our_a, our_b] = accounts(&rig.client().await, "from a to b");
        let [their_a, their_b] = accounts(&rig.client().await, "from b to a");
        let held = [our_a.acquire().await.unwrap(), their_b.acquire().await.unwrap()];
        let (ours, theirs) = join!(our_b.acquire(), their_a.acquire());
        for (result, holder) in [(ours, "from b to a"), (theirs, "from a to b")] {
            let error = result.unwrap_err();
            assert!(matches!(error, AcquireError::TimedOut { .. }), "{error}");
            assert!(error.to_string().contains(holder), "{error}");
        }
        for guard in held {
            guard.release().await.unwrap();
        }
    });
}

#[test]
fn reader_follows_the_writer_behind_a_dead_reader() {
    play(Kind::Write, async |rig| {
        let clients = [rig.client().await, rig.client().await, rig.client().await];
        let [dead, writer, reader] =
            clients.each_ref().map(|it| RwLock::new(it.session(), "config").unwrap());
        let start = Instant::now();
        let _never_released = clients[0].run(dead.read().acquire()).await.unwrap();
        rig.kill(&clients[0]);
        let write = async {
            let guard = writer.write().acquire_within(MINUTE).await.unwrap();
            assert_after(start, Instant::now(), 30 * SECOND);
            let token = guard.fencing_token();
            guard.release().await.unwrap();
            token
        };
        let read = async {
            sleep(SECOND).await;
            reader.read().acquire_within(MINUTE).await.unwrap()
        };
        let (token, reading) = join!(write, read);
        assert_eq!(reader.last_token(&reading), Some(token));
        reading.release().await.unwrap();
    });
}

#[test]
fn detached_hold_outlasts_its_session_until_forced() {
    play(Kind::Mutex, async |rig| {
        let (first, second) = (rig.client().await, rig.client().await);
        let [ours, theirs] =
            [&first, &second].map(|it| Mutex::new(it.session(), "report").unwrap());
        let guard = ours.acquire().await.unwrap();
        guard.extend(HOUR).await.unwrap();
        let owner = guard.detach();
        first.session().shutdown(SECOND).await.unwrap();
        sleep(5 * MINUTE).await;
        assert_eq!(theirs.force_release(|_| true).await.unwrap().len(), 1);
        let adopted = theirs.adopt(&owner).await;
        assert!(matches!(adopted, Err(AdoptError::Lost(_))), "{adopted:?}");
        assert!(!theirs.is_locked().await.unwrap());
    });
}
