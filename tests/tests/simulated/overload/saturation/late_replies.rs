//! A backlog that outlasts the response timeout causes no further work.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use leasehold_latch::{Latch, LatchError};
use leasehold_runtime::LockOptions;
use leasehold_tests::scenarios::{Kind, simulated};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{fleet, offer_locks};

/// The server needs two response timeouts for them.
#[test]
fn acquires_behind_a_backlog_are_sent_once() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, server) = (fleet(rig, 1).await, rig.simulation().1);
        let locks =
            (0..128).map(|it| clients[0].lock_with(&it.to_string(), LockOptions::default()));
        let locks = Vec::from_iter(locks);
        server.set_cost(30 * MS);
        let before = server.calls();
        let holds = join_all(locks.iter().map(|it| it.acquire_within(10 * SECOND))).await;
        let calls = server.calls() - before;
        assert!(calls < 150, "{calls}");
        server.set_cost(MS / 8);
        join_all(holds.into_iter().map(|it| it.unwrap().release())).await;
    });
}

#[test]
fn counts_behind_a_backlog_get_their_results() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let latch = Latch::new(client.session(), "batch").unwrap();
        client.run(latch.arm(1_000)).await.unwrap();
        client.run(latch.count_down()).await.unwrap();
        rig.simulation().1.set_cost(30 * MS);
        let counts = client.run(join_all((0..128).map(|_| latch.count_down()))).await;
        assert_eq!(counts.into_iter().map(Result::unwrap).min(), Some(871));
        rig.lose_data().await;
    });
}

#[test]
fn counts_give_up_one_response_timeout_after_the_last_reply() {
    simulated(&[Kind::Mutex], async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        let latch = Latch::new(client.session(), "batch").unwrap();
        client.run(latch.arm(1_000)).await.unwrap();
        client.run(latch.count_down()).await.unwrap();
        server.set_cost(30 * MS);
        let began = Instant::now();
        let dies = async {
            sleep(1500 * MS).await;
            server.connections().into_iter().for_each(|id| server.silence(id, 10 * SECOND));
        };
        let counting = client.run(join_all((0..128).map(|_| latch.count_down())));
        let (counts, ()) = join(counting, dies).await;
        assert!(matches!(counts.last(), Some(Err(LatchError::Unknown { .. }))));
        assert!((2500 * MS..3600 * MS).contains(&began.elapsed()), "{:?}", began.elapsed());
        sleep(10 * SECOND).await;
        rig.lose_data().await;
    });
}

/// Each acquire that a session hands to its connection has to be cancelled when its caller gives up.
#[test]
fn long_stall_leaves_few_acquires_to_cancel() {
    simulated(&[Kind::Mutex], async |rig| {
        let (clients, server) = (fleet(rig, 1).await, rig.simulation().1);
        server.set_cost(MS / 8);
        let before = server.calls();
        server.freeze(25 * SECOND);
        offer_locks(&clients, &Arc::default(), 2_000, 18).await;
        sleep(10 * SECOND).await;
        clients[0].is_idle().await;
        let calls = server.calls() - before;
        assert!(calls < 500, "{calls}");
        rig.lose_data().await;
    });
}
