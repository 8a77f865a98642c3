//! Renewals: the session renews held locks and nothing else, and reports every loss.

use std::future::pending;
use std::time::Duration;

use leasehold_runtime::{Event, ExtendError, LockOptions, LostReason, ReleaseError};
use leasehold_simulation::Loss;
use leasehold_tests::scenarios::waiting::waiter;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use crate::client::{block_for, skip_days};

/// The default lease.
const LEASE: Duration = Duration::from_secs(30);

fn is_loss(event: &Event) -> bool {
    matches!(event, Event::Lost { .. })
}

/// Renewals do not depend on the task that holds the lock.
#[test]
fn hold_outlasts_a_task_that_rarely_runs() {
    simulated(Kind::ALL, async |rig| {
        let lock = rig.lock_with(LockOptions::default().hold_at_most(3600 * SECOND)).await;
        let hold = lock.acquire().await;
        for _ in 0..15 {
            sleep(LEASE * 14 / 10).await;
            assert!(hold.is_held() && lock.is_locked().await);
        }
        hold.release().await;
        assert_eq!(lock.client().reported(|_| true), 0);
    });
}

/// That is also longer than Redis keeps anything that is not renewed.
#[test]
fn hold_without_a_limit_lasts_for_weeks() {
    simulated(Kind::ALL, async |rig| {
        let options = LockOptions::default().hold_forever().lease(24 * 3600 * SECOND);
        let lock = rig.lock_with(options).await;
        let hold = lock.acquire().await;
        skip_days(rig, 35).await;
        assert!(hold.is_held() && lock.is_locked().await);
        hold.release().await;
        assert_eq!(lock.client().reported(|_| true), 0);
    });
}

/// Some replies to renewals are lost, and the event callback panics each time.
#[test]
fn hold_outlasts_lost_renewals() {
    simulated(Kind::ALL, async |rig| {
        let panics = |event: &Event| {
            assert!(!matches!(event, Event::RenewalFailed { .. }), "this is part of the test");
        };
        let lock = rig.client_with(|builder| builder.on_event(panics)).await.lock();
        let hold = lock.acquire().await;
        for loss in [Loss::Break, Loss::Silence].into_iter().cycle().take(20) {
            rig.lose_reply(lock.client(), loss);
            sleep(LEASE / 2).await;
            assert!(hold.remaining() > LEASE / 3, "{:?}", hold.remaining());
        }
        hold.release().await;
    });
}

/// The lease is shorter than the response timeout, so the session has to replace the connection before that.
#[test]
fn short_lease_outlasts_a_silent_connection() {
    simulated(Kind::ALL, async |rig| {
        for lease in [300 * MS, 500 * MS, SECOND] {
            let lock = rig.lock_with(LockOptions::default().lease(lease)).await;
            let hold = lock.acquire().await;
            sleep(SECOND).await;
            for connection in rig.connections(lock.client()) {
                rig.simulation().1.silence(connection, LEASE);
            }
            sleep(2 * LEASE).await;
            assert!(hold.is_held(), "{lease:?}");
            hold.release().await;
        }
    });
}

/// I3: the network delays renewals by up to 40 ms, so that releases overtake some of them.
#[test]
fn renewal_may_meet_a_release() {
    simulated(Kind::ALL, async |rig| {
        rig.simulation().0.slow_down(1000, 40 * MS);
        let lock = rig.lock_with(LockOptions::default().lease(3 * SECOND)).await;
        let renewals = || lock.client().session().statistics().renewals;
        for round in 0..60 {
            let hold = lock.acquire().await;
            sleep(900 * MS + 5 * MS * round).await;
            if round % 4 == 0 {
                drop(hold)
            } else {
                hold.release().await
            }
            lock.client().is_idle().await;
        }
        let sent = renewals();
        assert!(sent > 10 && sent < 60, "{sent} renewals");
        assert_eq!(lock.client().reported(is_loss), 0);
        sleep(3600 * SECOND).await;
        assert_eq!(renewals(), sent, "a released lock is renewed");
    });
}

/// `while_held` and the release report the same reason, and the next hold is renewed as
/// usual.
#[test]
fn every_loss_is_reported_with_its_reason() {
    simulated(Kind::ALL, async |rig| {
        let other = rig.lock().await;
        for (reason, within) in [
            (LostReason::Expired, LEASE / 3),
            (LostReason::ForceReleased, 10 * MS),
            (LostReason::NotOwner, 10 * MS),
            (LostReason::Unreachable, LEASE),
        ] {
            let lock = rig.lock().await;
            let hold = lock.acquire().await;
            let start = Instant::now();
            let mut next = None;
            if reason == LostReason::Expired {
                rig.lose_data().await;
            } else if reason == LostReason::ForceReleased {
                assert!(!other.force_release().await.is_empty());
            } else if reason == LostReason::NotOwner {
                next = other.adopt(hold.owner()).await.ok();
            } else {
                rig.silence(lock.client(), 2 * LEASE);
            }
            let ended = hold.while_held(pending::<()>()).await.unwrap_err();
            assert_eq!(ended.reason, reason);
            assert!(start.elapsed() <= within + 10 * MS, "{reason}: {:?}", start.elapsed());
            assert!(!hold.is_held());
            let released = hold.try_release().await;
            assert!(matches!(released, Err(ReleaseError::Lost(lost)) if lost.reason == reason));
            let is_it =
                |event: &Event| matches!(event, Event::Lost { reason: why, .. } if *why == reason);
            assert_eq!(lock.client().reported(is_it), 1, "{reason}");
            if let Some(next) = next {
                next.release().await;
            }
            let hold = lock.acquire_within(2 * LEASE).await.unwrap();
            sleep(5 * LEASE).await;
            assert!(hold.is_held());
            hold.release().await;
        }
    });
}

/// An extension does not change this.
#[test]
fn longest_hold_ends_for_the_next_waiter() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let most = 40 * SECOND;
        let (lock, other) =
            (rig.lock_with(LockOptions::default().hold_at_most(most)).await, rig.lock().await);
        for is_extended in [false, true] {
            let start = Instant::now();
            let stuck = lock.acquire().await;
            if is_extended {
                stuck.extend(600 * SECOND).await.unwrap();
            }
            let next = waiter(&other);
            assert_eq!(stuck.lost().await, LostReason::HoldLimit);
            let (next, granted) = next.await.unwrap();
            for time in [start.elapsed(), granted - start] {
                assert!(time > most - SECOND && time < most + SECOND, "{time:?}");
            }
            next.release().await;
        }
        assert_eq!(lock.client().reported(is_loss), 2);
    });
}

/// I4: the lease has ended by the holder's clock, or only by the server's clock, which was set forward.
#[test]
fn late_extension_does_not_revive_a_hold() {
    simulated(Kind::EXCLUSIVE, async |rig| {
        let (lock, other) =
            (rig.lock_with(LockOptions::default().fixed(LEASE)).await, rig.lock().await);
        let (_, server) = rig.simulation();
        for knows in [true, false] {
            for is_taken in [true, false] {
                let hold = lock.acquire().await;
                if knows {
                    sleep(LEASE).await;
                } else {
                    server.set_time(server.time() + LEASE);
                }
                let next = if is_taken { Some(other.acquire().await) } else { None };
                let before = lock.holders().await.len();
                let extended = hold.extend(600 * SECOND).await;
                assert!(matches!(extended, Err(ExtendError::Lost(_))), "{extended:?}");
                assert!(!hold.is_held());
                assert_eq!(lock.holders().await.len(), before);
                if let Some(next) = next {
                    next.release().await;
                }
            }
        }
    });
}

/// One call renews twenty locks, but the keys of three of them were overwritten.
#[test]
fn failed_renewal_affects_no_other_hold() {
    simulated(Kind::ALL, async |rig| {
        let client = rig.client().await;
        let mut holds = Vec::new();
        for number in 0..20 {
            let lock = client.lock_with(&format!("lock {number}"), LockOptions::default());
            holds.push(lock.acquire().await);
        }
        let (_, server) = rig.simulation();
        for overwritten in [0, 7, 19] {
            let end = format!("{{lock {overwritten}}}");
            let keys: Vec<_> = server.snapshot().into_keys().collect();
            let key = keys.iter().find(|key| key.0.ends_with(end.as_bytes())).expect("it is held");
            server.run(&["SET", std::str::from_utf8(&key.0).unwrap(), "x", "PX", "100000"]);
        }
        sleep(300 * SECOND).await;
        let lost = (0..20).filter(|number| !holds[*number].is_held());
        assert_eq!(lost.collect::<Vec<_>>(), [0, 7, 19]);
        assert_eq!((client.reported(is_loss), client.reported(|_| true)), (3, 3));
    });
}

#[test]
fn loss_in_the_last_step_fails_the_work() {
    simulated(Kind::ALL, async |rig| {
        let hold = rig.lock().await.acquire().await;
        assert_eq!(hold.while_held(async { block_for(LEASE / 2) }).await, Ok(()));
        let lost = hold.while_held(async { block_for(LEASE) }).await.unwrap_err();
        assert_eq!(lost.reason, LostReason::Expired);
    });
}

/// A round trip takes 8 s, which the session is set up for.
#[test]
fn hold_outlasts_replies_within_the_response_timeout() {
    simulated(Kind::ALL, async |rig| {
        let client = rig.client_with(|builder| builder.response_timeout(10 * SECOND)).await;
        let hold = client.lock().acquire().await;
        hold.extend(SECOND).await.unwrap(); // this sends the script
        let (_, server) = rig.simulation();
        rig.connections(&client).into_iter().for_each(|id| server.delay(id, 4 * SECOND));
        sleep(4 * LEASE).await;
        assert_eq!(client.reported(|_| true), 0);
        server.heal();
        hold.release().await;
    });
}
