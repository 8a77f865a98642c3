//! Arrivals: a worker waits for its own generation, and one worker learns that it has opened the latch.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_latch::{Arrival, Latch, LatchError, LatchOptions};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

use super::{Gate, play};
use crate::client::{assert_after, call_twice, silence_inbox, spawn};

async fn arm_again(latch: &Latch, count: u32) {
    assert!(latch.reset().await.unwrap() && latch.arm(count).await.unwrap());
}

/// The results of a wait that only looks, and of one that would wait.
async fn both_waits(arrival: &Arrival) -> [Result<(), LatchError>; 2] {
    [arrival.wait_within(Duration::ZERO).await, arrival.wait().await]
}

/// Each later generation ends in the opposite way, so that taking it for the worker's own would show.
#[test]
fn arrival_knows_its_outcome_for_32_generations() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        for opens in [true, false] {
            theirs.arm(2).await.unwrap();
            let arrival = ours.arrive("ours").await.unwrap();
            if opens {
                theirs.count_down().await.unwrap();
            }
            for later in 1..=34 {
                arm_again(&theirs, 1).await;
                if !opens {
                    assert!(theirs.arrive("ours").await.unwrap().opened());
                }
                let ended = if opens { later } else { later + 1 };
                for waited in both_waits(&arrival).await {
                    let is_right = match waited {
                        Ok(()) => ended <= 32 && opens,
                        Err(LatchError::Reset { .. }) => ended <= 32 && !opens,
                        Err(LatchError::Forgotten { .. }) => ended > 32,
                        Err(_) => false,
                    };
                    assert!(is_right, "{later} generations later: {waited:?}");
                }
            }
            theirs.reset().await.unwrap();
        }
    });
}

#[test]
fn arrival_is_forgotten_with_its_latch() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        theirs.arm(2).await.unwrap();
        let arrival = ours.arrive("ours").await.unwrap();
        theirs.count_down().await.unwrap();
        theirs.reset().await.unwrap();
        sleep(MINUTE - SECOND).await;
        assert!(matches!(both_waits(&arrival).await, [Ok(()), Ok(())]));
        sleep(2 * SECOND).await;
        for _ in 0..2 {
            for waited in both_waits(&arrival).await {
                assert!(matches!(waited, Err(LatchError::Forgotten { .. })), "{waited:?}");
            }
            theirs.arm(1).await.unwrap();
            theirs.count_down().await.unwrap();
        }
    });
}

#[test]
fn arrival_waits_until_its_generation_opens() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        assert!(matches!(ours.arrive("ours").await, Err(LatchError::NotArmed { .. })));
        assert!(matches!(ours.arrive("").await, Err(LatchError::Config(_))));
        theirs.arm(2).await.unwrap();
        let arrival = ours.arrive("ours").await.unwrap();
        for waited in both_waits(&arrival).await {
            assert!(matches!(waited, Err(LatchError::TimedOut { .. })), "{waited:?}");
        }
        rig.silence(&ours.client, 2 * SECOND);
        let waited = arrival.wait_within(SECOND).await;
        assert!(matches!(waited, Err(LatchError::Backend { .. })), "{waited:?}");
        let waiter =
            spawn(&ours.client, async move { (arrival.wait_within(HOUR).await, Instant::now()) });
        sleep(MINUTE + SECOND / 2).await;
        let start = Instant::now();
        assert!(theirs.arrive("theirs").await.unwrap().opened());
        let (waited, at) = waiter.await.unwrap();
        waited.unwrap();
        assert_after(start, at, Duration::ZERO);
    });
}

#[test]
fn waiter_without_messages_learns_of_an_earlier_opening() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        for arms_again in [false, true] {
            theirs.arm(1).await.unwrap();
            let waiter = ours.waiter().await;
            silence_inbox(rig, &ours.client, 10 * SECOND);
            theirs.count_down().await.unwrap();
            theirs.reset().await.unwrap();
            if arms_again {
                theirs.arm(1).await.unwrap();
            }
            waiter.await.unwrap().0.unwrap();
            sleep(MINUTE).await;
        }
    });
}

/// The barrier of the documentation. Members arrive together or one by one, and lose their messages now and then.
#[test]
fn members_meet_at_a_barrier_many_times() {
    const ROUNDS: usize = 100;
    play(async |rig| {
        let (arrived, openers) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let (mut clients, mut members) = (Vec::new(), Vec::new());
        for member in 0..4 {
            let client = rig.client().await;
            let barriers = ["even", "odd"].map(|name| Latch::new(client.session(), name).unwrap());
            for barrier in &barriers {
                barrier.arm(4).await.unwrap();
            }
            let (arrived, openers) = (arrived.clone(), openers.clone());
            members.push(spawn(&client, async move {
                for round in 0..ROUNDS {
                    let barrier = &barriers[round % 2];
                    sleep(MS * u32::try_from(member * round % 4 * 20).unwrap()).await;
                    arrived.fetch_add(1, Ordering::Relaxed);
                    let arrival = barrier.arrive(member.to_string()).await.unwrap();
                    if arrival.opened() {
                        openers.fetch_add(1, Ordering::Relaxed);
                        arm_again(barrier, 4).await;
                    }
                    arrival.wait().await.unwrap();
                    assert!(arrived.load(Ordering::Relaxed) >= 4 * (round + 1));
                }
            }));
            clients.push(client);
        }
        for client in &clients {
            sleep(SECOND).await;
            silence_inbox(rig, client, 2 * SECOND);
        }
        join_all(members).await.into_iter().for_each(Result::unwrap);
        assert_eq!(openers.load(Ordering::Relaxed), ROUNDS);
    });
}

/// I6: jobs run again, in the same process and in another one, one after the other and at the same time.
#[test]
fn only_one_arrival_opens_the_latch() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        ours.arm(2).await.unwrap();
        let mut opened = Vec::new();
        for (gate, job) in
            [(&ours, "a"), (&ours, "b"), (&ours, "b"), (&theirs, "b"), (&ours, "a"), (&ours, "c")]
        {
            opened.push(gate.arrive(job).await.unwrap().opened());
        }
        assert_eq!(opened, [false, true, false, false, false, false]);

        arm_again(&ours, 2).await;
        let runs = ["a", "b", "a", "b"].map(|job| [ours.arrive(job), theirs.arrive(job)]);
        let arrivals = join_all(runs.into_iter().flatten()).await;
        assert_eq!(arrivals.iter().filter(|it| it.as_ref().unwrap().opened()).count(), 1);
    });
}

/// Returns an arrival of "job" that has looked up the generation, and counts when it is polled again.
async fn about_to_count(gate: &Gate) -> impl Future<Output = Result<Arrival, LatchError>> {
    gate.count().await.unwrap(); // loads the script
    let mut arriving = Box::pin(gate.client.run(gate.arrive("job")));
    assert!((&mut arriving).now_or_never().is_none());
    sleep(SECOND).await;
    arriving
}

/// I6: meanwhile the same job runs in another process, and the next generation begins.
#[test]
fn arrival_survives_a_lost_reply() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        for (count, arms_again) in [(1, false), (1, true), (2, false), (2, true)] {
            theirs.arm(count).await.unwrap();
            let arriving = about_to_count(&ours).await;
            let arrived = call_twice(rig, &ours.client, arriving, async {
                assert_eq!(theirs.count().await.unwrap(), u64::from(count) - 1);
                assert!(!theirs.arrive("job").await.unwrap().opened());
                assert_eq!(theirs.arrive("other").await.unwrap().opened(), count == 2);
                if arms_again {
                    arm_again(&theirs, 5).await;
                }
            });
            let arrival = arrived.await.unwrap();
            assert_eq!(arrival.opened(), count == 1);
            arrival.wait().await.unwrap();
            assert_eq!(theirs.count().await.unwrap(), if arms_again { 5 } else { 0 });
            theirs.reset().await.unwrap();
        }
    });
}

/// The first call fails or is dropped, but its count arrives.
#[test]
fn repeat_of_a_failed_arrival_learns_of_its_opening() {
    play(async |rig| {
        let [ours, theirs] = Gate::two(rig).await;
        for patience in [MINUTE, 100 * MS] {
            ours.arm(2).await.unwrap();
            theirs.count_down().await.unwrap();
            let arriving = about_to_count(&ours).await;
            rig.silence(&ours.client, MINUTE);
            let arrived = timeout(patience, arriving).await;
            assert!(matches!(arrived, Err(_) | Ok(Err(LatchError::Unknown { .. }))), "{arrived:?}");
            sleep(2 * MINUTE).await;
            assert_eq!(theirs.count().await.unwrap(), 0);
            assert!(!theirs.arrive("job").await.unwrap().opened());
            let clone = ours.latch.clone();
            assert!(ours.client.run(clone.arrive("job")).await.unwrap().opened());
            assert!(!ours.arrive("job").await.unwrap().opened());
            theirs.reset().await.unwrap();
        }
    });
}

#[test]
fn arrival_counts_in_a_generation_that_begins_meanwhile() {
    play(async |rig| {
        let theirs = Gate::new(rig).await;
        let ours = Gate::of(&rig.client().await, LatchOptions::default().max_wait(SECOND));
        ours.arm(1).await.unwrap();
        let arriving = about_to_count(&ours).await;
        theirs.count_down().await.unwrap();
        arm_again(&theirs, 2).await;
        let waited = arriving.await.unwrap().wait().await;
        assert!(matches!(waited, Err(LatchError::TimedOut { .. })), "{waited:?}");
        assert_eq!(theirs.count().await.unwrap(), 1);
    });
}
