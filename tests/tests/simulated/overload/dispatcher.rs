//! The dispatcher keeps going, whatever the answers to its calls are.

use std::pin::pin;

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_mutex::Mutex;
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Client, Kind, Lock, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

use super::{Mode, POOLED, offer, serve};
use crate::client::spawn;

/// The connection has room for 1,024 of these 1,120 places at first. No grant, arrival or timer follows their answers.
#[test]
fn answer_to_a_place_makes_room_for_the_next() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let lock = |number| client.lock_with(&format!("{number}"), LockOptions::default());
        let locks: Vec<_> = (0..140).map(lock).collect();
        let _holds = join_all(locks.iter().map(Lock::acquire)).await;
        let wait_for_each = |waiters, wait| {
            let each =
                locks.iter().flat_map(move |lock| std::iter::repeat_n(lock.clone(), waiters));
            let waiter =
                |lock: Lock| spawn(&client, async move { lock.acquire_within(wait).await });
            join_all(each.map(waiter))
        };
        wait_for_each(4, 20 * MS).await;
        let _waiting = wait_for_each(8, SECOND);
        sleep(20 * MS).await;
        let queue = async |number| {
            client.lock_with(&format!("{number}"), LockOptions::default()).queue().await.length
        };
        assert_eq!(join_all((0..140).map(queue)).await, [8; 140]);
    });
}

/// The script removes only 32 dead waiters, and then asks to be called again. By then, the caller has given up.
#[test]
fn answer_for_a_dropped_acquire_fails_no_other() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, dead) = (rig.client().await, rig.lock().await);
        let _hold = rig.lock().await.acquire().await;
        for lock in std::iter::repeat_n(dead.clone(), 50) {
            spawn(dead.client(), async move { lock.acquire().await });
        }
        sleep(20 * MS).await;
        rig.kill(dead.client());
        sleep(20 * MS).await;
        // The second connection is that of the session's thread. So its cancellation comes after the acquire.
        let (_, server) = rig.simulation();
        server.silence(rig.connections(&client)[1], SECOND);
        server.set_cost(MS);
        let free = |number| client.lock_with(&format!("{number}"), LockOptions::default());
        let take =
            async |number| free(number).acquire_within(SECOND).await.unwrap().release().await;
        let busy = client.lock();
        // The first 128 send their calls themselves, and the others join local queues.
        let (_, dropped, _) = tokio::join!(
            biased;
            join_all((0..128).map(take)),
            timeout(20 * MS, busy.acquire()),
            join_all((128..200).map(take)),
        );
        assert!(dropped.is_err());
    });
}

/// The dispatcher's calls have no time limit of their own.
#[test]
fn call_is_not_sent_again_after_its_caller_has_given_up() {
    simulated(&[Kind::Mutex], async |rig| {
        let (lock, (_, server)) = (rig.lock().await, rig.simulation());
        lock.acquire().await.release().await;
        server.answer_scripts(Some("-LOADING the data"));
        let waited = join_all((0..300).map(|_| lock.acquire_within(100 * MS))).await;
        assert!(waited.iter().all(Result::is_err));
        server.answer_scripts(None);
        let calls = server.calls();
        lock.client().is_idle().await;
        sleep(3 * SECOND).await;
        // One cancellation for each call of the dispatcher.
        assert!(server.calls() - calls <= 300 - 128 + 10, "{}", server.calls() - calls);
    });
}

/// Nobody would cancel it, and the lock would be granted to nobody.
#[test]
fn call_is_not_sent_if_its_caller_has_given_up_before_the_session_is_open() {
    simulated(&[Kind::Mutex], async |rig| {
        let (holder, client) = (rig.lock().await, rig.lazy_client(|builder| builder).await);
        rig.silence(&client, 300 * MS);
        let (_hold, lock) = (holder.acquire().await, client.lock());
        let waited = join_all((0..300).map(|_| lock.acquire_within(100 * MS))).await;
        assert!(waited.iter().all(Result::is_err));
        sleep(SECOND).await;
        assert_eq!(holder.queue().await.length, 0);
    });
}

/// The oldest waiter has less than a millisecond left, and each of these locks needs another call after its grant.
#[test]
fn grant_is_checked_before_it_goes_to_a_waiter_that_may_be_dropped() {
    simulated(POOLED, async |rig| {
        let stays_in_use = async |client: &Client, options| {
            rig.connections(client).into_iter().for_each(|id| rig.simulation().1.delay(id, MS));
            let (lock, late) = (client.lock_with("hot", options), Instant::now() + SECOND);
            let load =
                offer(client, (1, 2 * SECOND), move |_| serve(lock.clone(), Mode::IsDropped));
            let served = load.await.unwrap().into_iter().flatten().filter(|at| *at > late).count();
            assert!(served >= 35, "{served} of at most 100");
            client.is_idle().await;
        };
        let careful = rig.client_with(|builder| builder.quarantine(1, 5 * SECOND)).await;
        sleep(6 * SECOND).await;
        stays_in_use(&careful, LockOptions::default()).await;
        careful.run(careful.session().shutdown(SECOND)).await.unwrap();
        rig.lose_data().await; // The marker would outlast the test.
        stays_in_use(&rig.client().await, LockOptions::default().fixed(5 * SECOND)).await;
    });
}

#[test]
fn fixed_lease_of_such_a_grant_begins_again_if_its_waiter_is_polled_late() {
    simulated(&[Kind::Mutex], async |rig| {
        let (holder, client) = (rig.lock().await, rig.client().await);
        let hold = holder.acquire().await;
        let mutex =
            Mutex::with_options(client.session(), "lock", LockOptions::default().fixed(SECOND));
        let mutex = mutex.unwrap();
        client.run(join_all((0..16).map(|_| mutex.acquire_within(10 * MS)))).await;
        let mut waiter = pin!(client.run(mutex.acquire()));
        timeout(10 * MS, &mut waiter).await.map(drop).unwrap_err();
        hold.release().await;
        sleep(400 * MS).await;
        assert!(waiter.await.unwrap().remaining() > 900 * MS);
    });
}

/// The session has given these grants their full lease, by the check or by the acquire of a lock that has become free.
#[test]
fn waiter_that_is_no_longer_polled_blocks_the_lock_for_a_grant_lease() {
    for is_queued in [true, false] {
        simulated(&[Kind::Mutex], async move |rig| {
            let options = LockOptions::default();
            let options = if is_queued { options.fixed(30 * SECOND) } else { options };
            let (other, client) = (rig.lock().await, rig.client().await);
            let hold = other.acquire().await;
            let mutex = Mutex::with_options(client.session(), "lock", options).unwrap();
            client.run(join_all((0..16).map(|_| mutex.acquire_within(10 * MS)))).await;
            let mut waiter = pin!(client.run(mutex.acquire_within(60 * SECOND)));
            if is_queued {
                timeout(10 * MS, &mut waiter).await.map(drop).unwrap_err();
                hold.release().await;
            } else {
                hold.release().await;
                assert!(waiter.as_mut().now_or_never().is_none());
            }
            sleep(100 * MS).await;
            let asked = Instant::now();
            let hold = other.acquire_within(3 * SECOND).await.unwrap();
            assert!(asked.elapsed() > SECOND, "the waiter had the grant");
            timeout(100 * MS, &mut waiter).await.map(drop).unwrap_err();
            hold.release().await;
            assert!(waiter.await.unwrap().remaining() > SECOND);
        });
    }
}

/// The server has given the grant its full lease, although the session does not count on that.
#[test]
fn grant_that_the_gate_has_refused_is_released_if_its_waiter_is_not_polled() {
    simulated(&[Kind::Mutex], async |rig| {
        let other = rig.lock().await;
        let client = rig.client_with(|builder| builder.quarantine(1, 30 * SECOND)).await;
        let (hold, lock) = (other.acquire().await, client.lock());
        join_all((0..16).map(|_| lock.acquire_within(10 * MS))).await;
        let mut waiter = Box::pin(lock.acquire_within(60 * SECOND));
        timeout(10 * MS, &mut waiter).await.map(drop).unwrap_err();
        hold.release().await;
        sleep(100 * MS).await;
        let asked = Instant::now();
        other.acquire_within(3 * SECOND).await.unwrap().release().await;
        assert!(asked.elapsed() > SECOND, "the waiter had the grant");
        drop(waiter);
        client.run(client.session().shutdown(SECOND)).await.unwrap();
        rig.lose_data().await; // The marker would outlast the test.
    });
}

/// The first 128 send their calls themselves, and the others must fare no worse.
#[test]
fn free_locks_are_acquired_although_their_answers_are_polled_late() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let lock = |number| Mutex::new(client.session(), format!("{number}")).unwrap();
        let acquires = (0..200).map(|number| lock(number).acquire_within(SECOND));
        let mut all = pin!(client.run(join_all(acquires)));
        assert!(all.as_mut().now_or_never().is_none());
        sleep(3 * SECOND).await;
        assert_eq!(all.await.into_iter().flatten().count(), 200);
    });
}
