//! Locks and semaphores.

use std::time::{Duration, Instant};

use leasehold::{FairLock, LockOptions, Name, Session};
use leasehold_tests::scene::inboxes;
use leasehold_tests::{FaultProxy, Pick, eventually};

use crate::fleet::{Fleet, PATIENCE, both_ways, rival};

/// Every way to hold a lock. `permits` are all permits of a semaphore.
const ALL: [&str; 8] = ["mutex", "passing", "fair", "read", "write", "permits", "multi", "quorum"];
/// Those that have a queue, and that operators can inspect.
pub(crate) const QUEUED: [&str; 7] =
    ["mutex", "passing", "fair", "read", "write", "permits", "multi"];
/// Those that have a fencing token.
const FENCED: [&str; 6] = ["mutex", "passing", "fair", "write", "multi", "quorum"];
/// Those that an owner can enter again.
const REENTRANT: [&str; 4] = ["mutex", "fair", "read", "write"];
/// Those that can be adopted.
pub(crate) const ADOPTABLE: [&str; 5] = ["mutex", "fair", "read", "write", "permits"];

#[tokio::test]
async fn versions_exclude_each_other() {
    both_ways(async |fleet| {
        for kind in ALL {
            let (mut a, mut b) = (fleet.a(kind).await, fleet.b(kind).await);
            a.hold(&format!("acquire {kind}")).await;
            assert_eq!(b.ask(&format!("try {}", rival(kind))).await, "busy");
            a.run("release").await;
            b.hold(&format!("acquire {}", rival(kind))).await;
            assert_eq!(a.ask(&format!("try {kind}")).await, "busy");
        }
    })
    .await;
}

/// With several tasks, calls travel together, and a passing lock reserves tokens.
#[tokio::test]
async fn tasks_of_both_versions_take_turns() {
    both_ways(async |fleet| {
        for kind in ["mutex", "passing", "fair", "write", "permits", "multi"] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let contend = format!("contend {kind} {}", file.path().display());
            let (mut a, mut b) = (fleet.a(kind).await, fleet.b(kind).await);
            // Tokens have to grow without the help of the clock.
            a.hold(&format!("acquire {kind}")).await;
            fleet.set_clocks_back(Duration::from_secs(60));
            b.send(&contend);
            a.run("release").await;
            a.run(&contend).await;
            assert_eq!(b.answer().await, "ok");

            check_turns(kind, file.path());
        }
    })
    .await;
}

#[tokio::test]
async fn passing_permits_take_turns_with_plain_ones() {
    both_ways(async |fleet| {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (mut plain, mut passing) = (fleet.a("permits").await, fleet.b("permits").await);
        plain.hold("acquire permits").await;
        passing.send(&format!("contend passing-permits {}", file.path().display()));
        plain.run("release").await;
        plain.run(&format!("contend permits {}", file.path().display())).await;
        assert_eq!(passing.answer().await, "ok");
        check_turns("permits", file.path());
    })
    .await;
}

/// A client keeps no tokens for names that contain `forgetful`.
#[tokio::test]
async fn tokens_grow_beside_a_process_that_keeps_none() {
    both_ways(async |fleet| {
        for kind in ["mutex", "passing", "write", "multi"] {
            let (file, name) =
                (tempfile::NamedTempFile::new().unwrap(), format!("forgetful-{kind}"));
            let contend = format!("contend {kind} {}", file.path().display());
            let (mut a, mut b) = (fleet.a(&name).await, fleet.b(&name).await);
            b.send(&contend);
            a.run(&contend).await;
            assert_eq!(b.answer().await, "ok");
            check_turns(kind, file.path());
        }
    })
    .await;
}

/// Checks what two processes have written for `contend`.
pub(crate) fn check_turns(kind: &str, file: &std::path::Path) {
    let written = std::fs::read_to_string(file).expect("the file");
    let lines: Vec<_> = written.lines().collect();
    assert_eq!(lines.len(), 400, "{kind}");
    let token_of = |turn: &[&str]| {
        let token = turn[0].strip_prefix("begin ").expect("one holder at a time");
        assert_eq!(turn[1], format!("end {token}"), "{kind}: one holder at a time");
        token.parse::<u64>().expect("a token")
    };
    let tokens: Vec<_> = lines.chunks(2).map(token_of).collect();
    assert!(kind == "permits" || tokens.is_sorted_by(|a, b| a < b), "{kind}: {tokens:?}");
}

/// The waiter gets no more replies, so only a message can bring it the lock. A multi-lock is left out, because it
/// needs replies for its other members.
#[tokio::test]
async fn release_hands_over_by_message() {
    both_ways(async |fleet| {
        for kind in QUEUED.into_iter().filter(|kind| *kind != "multi") {
            let proxy = FaultProxy::to(&fleet.server);
            let (mut a, mut b) = (fleet.a(kind).await, fleet.b_through(&proxy, kind).await);
            a.hold(&format!("acquire {}", rival(kind))).await;
            b.send(&format!("acquire {kind}"));
            a.sees_waiting(kind, &[&b]).await;
            fleet.waiter_has_checked().await;
            proxy.drop_replies(Pick::any().containing("EVAL"));
            a.run("release").await;
            b.granted().await;
            assert_eq!(a.ask(&format!("holders {kind}")).await, b.pid());
        }
    })
    .await;
}

#[tokio::test]
async fn waiters_of_both_versions_keep_their_order() {
    both_ways(async |fleet| {
        for kind in ["mutex", "fair", "write", "permits", "multi"] {
            let acquire = format!("acquire {kind}");
            let mut holder = fleet.a(kind).await;
            holder.hold(&acquire).await;
            let mut waiters = [fleet.b(kind).await, fleet.a(kind).await, fleet.b(kind).await];
            for count in 1..=waiters.len() {
                waiters[count - 1].send(&acquire);
                holder.sees_waiting(kind, &waiters[..count].iter().collect::<Vec<_>>()).await;
            }
            holder.run("release").await;
            for waiter in &mut waiters {
                waiter.granted().await;
                waiter.run("release").await;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn killed_writer_of_either_version_is_passed() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("write").await, fleet.b("write").await);
        let mut reader = fleet.current("write").await;
        a.hold("acquire read").await;
        b.send("acquire write");
        a.sees_waiting("write", &[&b]).await;
        reader.send("acquire read");
        a.sees_waiting("write", &[&b, &reader]).await;
        drop(b);
        reader.granted().await;
    })
    .await;
}

#[tokio::test]
async fn both_versions_wait_for_an_absent_waiter() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("fair").await, fleet.b("fair").await);
        let name = fair_lock_name(fleet);
        let proxy = FaultProxy::to(&fleet.server);
        let session =
            Session::builder(proxy.url()).unwrap().prefix("app:").connect().await.unwrap();
        let lock =
            FairLock::with_options(&session, name, LockOptions::default().lease(2 * PATIENCE));
        let lock = lock.unwrap().wait_for_absent(PATIENCE).unwrap();
        a.hold("acquire fair").await;
        let place = lock.enqueue().await.unwrap();
        b.send("acquire fair");
        eventually(PATIENCE, "both wait", async || lock.queue().await.unwrap().length == 2).await;
        let listeners = inboxes(&fleet.server).await;
        proxy.black_hole(true);
        proxy.cut();
        eventually(PATIENCE, "it is absent", async || inboxes(&fleet.server).await < listeners)
            .await;
        a.run("release").await;
        assert_eq!(a.ask("holders fair").await, std::process::id().to_string());
        eventually(PATIENCE, "it tries to return", async || proxy.has_swallowed_data()).await;
        proxy.black_hole(false);
        proxy.cut();
        place.acquire_within(PATIENCE).await.unwrap().release().await.unwrap();
        b.granted().await;
    })
    .await;
}

/// A waiter must not take the message that says when a short hold ends (I25) for a grant.
#[tokio::test]
async fn reminder_changes_nothing_for_a_waiter_of_a_release() {
    const BRIEF: Duration = Duration::from_millis(600);
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("fair").await, fleet.b("fair").await);
        let builder = Session::builder(fleet.server.url()).unwrap().prefix("app:");
        let session = builder.connect().await.unwrap();
        let lock = |options| FairLock::with_options(&session, fair_lock_name(fleet), options);
        let first = lock(LockOptions::default()).unwrap().acquire().await.unwrap();
        let brief = lock(LockOptions::default().fixed(BRIEF)).unwrap();
        let _place = brief.enqueue().await.unwrap();
        b.send("acquire fair");
        eventually(PATIENCE, "both wait", async || brief.queue().await.unwrap().length == 2).await;
        fleet.server.reset_stats().await;
        let released = Instant::now();
        first.release().await.unwrap();
        let messages = fleet.server.command_calls().await.of(&["publish"]);
        assert!(messages >= 2, "one message grants the lock, and one is the reminder");
        b.granted().await;
        assert!(released.elapsed() >= BRIEF * 9 / 10, "it has not waited for the brief hold");
        assert_eq!(a.ask("holders fair").await, b.pid());
    })
    .await;
}

fn fair_lock_name(fleet: &Fleet) -> Name {
    let name = fleet.name("fair");
    name.split_once('/').map_or(name.as_str().into(), |(it, name)| Name::in_group(it, name))
}

/// The clock goes back and B is a new process, so B can only learn the last token from what A has stored.
#[tokio::test]
async fn tokens_keep_rising() {
    both_ways(async |fleet| {
        for kind in FENCED {
            let mut a = fleet.a(kind).await;
            let first = a.hold(&format!("acquire {kind}")).await.token;
            a.run("release").await;
            fleet.set_clocks_back(Duration::from_secs(600));
            let second = fleet.b(kind).await.hold(&format!("acquire {kind}")).await.token;
            assert!(0 < first && first < second, "{kind}: {first}, then {second}");
        }
    })
    .await;
}

#[tokio::test]
async fn hold_is_adopted_with_its_token() {
    both_ways(async |fleet| {
        for kind in ADOPTABLE {
            let (mut a, mut b) = (fleet.a(kind).await, fleet.b(kind).await);
            let held = a.hold(&format!("acquire {kind}")).await;
            assert_eq!(b.hold(&format!("adopt {kind} {}", held.owner)).await, held);
            assert_eq!(a.ask("lost").await, "NotOwner");
            b.run("extend").await;
            assert_eq!(a.ask(&format!("holders {kind}")).await, b.pid());
            assert_eq!(a.ask(&format!("try {}", rival(kind))).await, "busy");
            b.run("release").await;
            a.hold(&format!("try {}", rival(kind))).await;
        }
    })
    .await;
}

#[tokio::test]
async fn owner_enters_again_from_the_other_version() {
    both_ways(async |fleet| {
        for kind in REENTRANT {
            let (mut a, mut b) = (fleet.a(kind).await, fleet.b(kind).await);
            let mut waiter = fleet.a(kind).await;
            let held = a.hold(&format!("acquire {kind}")).await;
            // Only its owner can get past a waiter.
            waiter.send(&format!("acquire {}", rival(kind)));
            b.sees_waiting(kind, &[&waiter]).await;
            assert_eq!(b.hold(&format!("acquire {kind} {}", held.owner)).await, held);
            a.run("extend").await;
            a.run("release").await;
            assert_eq!(a.ask(&format!("holders {kind}")).await, b.pid());
            b.run("release").await;
            waiter.granted().await;
        }
    })
    .await;
}

#[tokio::test]
async fn forced_release_notifies_the_holder() {
    both_ways(async |fleet| {
        for kind in QUEUED {
            let (mut a, mut b) = (fleet.a(kind).await, fleet.b(kind).await);
            a.hold(&format!("acquire {kind}")).await;
            assert_eq!(b.ask(&format!("holders {kind}")).await, a.pid());
            assert_eq!(b.ask(&format!("force {kind}")).await, "1");
            assert_eq!(a.ask("lost").await, "ForceReleased");
            b.hold(&format!("acquire {}", rival(kind))).await;
        }
    })
    .await;
}

#[tokio::test]
async fn cancelled_waiter_is_notified() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("fair").await, fleet.b("fair").await);
        a.hold("acquire fair").await;
        b.send("acquire fair");
        a.sees_waiting("fair", &[&b]).await;
        assert_eq!(a.ask("cancel").await, "1");
        let answer = b.answer().await;
        assert!(answer.starts_with("error: ") && answer.contains("operator"), "{answer}");
    })
    .await;
}

#[tokio::test]
async fn readers_join_a_downgraded_writer() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("write").await, fleet.b("write").await);
        let written = a.hold("acquire write").await.token;
        b.send("acquire read");
        a.sees_waiting("read", &[&b]).await;
        a.hold("downgrade").await;
        assert_eq!(b.granted().await.token, written, "the token of the last writer");
        a.run("release").await;
        assert!(b.hold("upgrade").await.token > written);
        assert_eq!(a.ask("try read").await, "busy");
    })
    .await;
}

#[tokio::test]
async fn cool_down_keeps_the_other_version_out() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("write").await, fleet.b("write").await);
        a.run("cool").await;
        for kind in ["mutex", "write", "permits"] {
            assert_eq!(b.ask(&format!("try {kind}")).await, "busy");
            assert_eq!(b.ask(&format!("force {kind}")).await, "1");
            b.hold(&format!("try {kind}")).await;
        }
    })
    .await;
}

/// Both clients are configured with a limit of 2.
#[tokio::test]
async fn stored_limit_binds_both_versions() {
    both_ways(async |fleet| {
        let (mut a, mut b) = (fleet.a("permit").await, fleet.b("permit").await);
        a.run("set-limit 3").await;
        a.hold("acquire permit").await;
        assert_eq!(b.ask("usage").await, "1 of 3");
        b.hold("try permits").await;
        assert_eq!(a.ask("usage").await, "3 of 3");
        assert_eq!(b.ask("try permit").await, "busy");

        b.send("acquire permit");
        a.sees_waiting("permit", &[&b]).await;
        a.run("set-limit 4").await;
        b.granted().await;
        a.run("set-limit 1").await;
        b.run("release").await;
        b.run("release").await;
        assert_eq!(b.ask("try permit").await, "busy");
    })
    .await;
}
