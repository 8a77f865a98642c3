//! One version writes, the server restarts from its snapshot, and the other version goes on.

use std::time::Duration;

use crate::fleet::{both_ways, rival};
use crate::locks::ADOPTABLE;
use crate::roles::{next_tick, tick_comes};

#[tokio::test]
async fn holds_and_tokens_survive_in_a_snapshot() {
    both_ways(async |fleet| {
        let mut stored = Vec::new();
        for kind in ADOPTABLE {
            let (mut holder, mut waiter) = (fleet.a(kind).await, fleet.a(kind).await);
            let held = holder.hold(&format!("acquire {kind}")).await;
            holder.run("detach").await;
            waiter.send(&format!("acquire {}", rival(kind)));
            holder.sees_waiting(kind, &[&waiter]).await;
            stored.push((kind, held, holder.pid(), waiter.pid()));
        }
        fleet.restart_from_snapshot().await;
        fleet.set_clocks_back(Duration::from_secs(600));

        for (kind, held, holder, waiter) in stored {
            let mut b = fleet.b(kind).await;
            assert_eq!(b.ask(&format!("holders {kind}")).await, holder);
            assert_eq!(b.ask(&format!("waiters {kind}")).await, waiter);
            assert_eq!(b.ask(&format!("try {}", rival(kind))).await, "busy");
            assert_eq!(b.hold(&format!("adopt {kind} {}", held.owner)).await, held);
            b.run("release").await;
            // The waiter's process has ended, so it is passed. A new process has seen no token yet.
            let next = fleet.b(kind).await.hold(&format!("acquire {}", rival(kind))).await;
            assert!(kind == "permits" || next.token > held.token, "{kind}");
        }
    })
    .await;
}

#[tokio::test]
async fn limits_and_latches_survive_in_a_snapshot() {
    both_ways(async |fleet| {
        let mut a = fleet.a("permit").await;
        a.run("set-limit 5").await;
        a.hold("acquire permits").await;
        assert_eq!(a.ask("arm 2").await, "true");
        assert_eq!(a.ask("count-down x").await, "1");
        drop(a);
        fleet.restart_from_snapshot().await;

        let mut b = fleet.b("permit").await;
        assert_eq!(b.ask("usage").await, "2 of 5");
        assert_eq!(b.ask("count-down x").await, "1", "an id counts once");
        assert_eq!(b.ask("count-down y").await, "0");
        assert_eq!(b.ask("wait").await, "open");
    })
    .await;
}

#[tokio::test]
async fn unfinished_tick_survives_in_a_snapshot() {
    both_ways(async |fleet| {
        let mut a = fleet.a("job").await;
        let (midnight, gate) = tick_comes(fleet, &mut [&mut a]).await;
        let first = next_tick(&mut a).await;
        drop((a, gate));
        fleet.restart_from_snapshot().await;

        let mut b = fleet.b("job").await;
        assert_eq!(b.ask("force mutex").await, "1", "the hold of the killed process");
        b.run("job").await;
        let second = next_tick(&mut b).await;
        assert_eq!(second.attempt, format!("{midnight} repeat"));
        assert!(second.token > first.token);
    })
    .await;
}
