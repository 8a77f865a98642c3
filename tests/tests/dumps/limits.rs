//! The limits of semaphores, their origins, and pauses.

use leasehold::Semaphore;
use leasehold_tests::units::{HOUR, MINUTE};

use crate::dump::Dump;
use crate::inventory::checks;
use crate::restored::{Restored, minutes};

checks! {
    stored_limits_bind_the_working_tree: .., [
        "semaphore:{first-use} :notes",
        "semaphore:{idle}",
        "semaphore:{set-limit}",
    ];
    first_limit_is_lowered_but_not_raised: .., ["semaphore:{first-use} :notes"];
    set_limit_without_notes_is_an_upper_bound: ..="9957db0", ["semaphore:{set-limit}"];
    set_limit_wins_until_it_is_reset: "d29e679".., [
        "semaphore:{set-limit} :notes",
        "semaphore:{overridden} :notes",
    ];
    lowest_limit_lasts_while_its_process_does: "d29e679".., ["semaphore:{lowest} :notes"];
    lowered_limit_returns_to_its_bound: "d29e679".., ["semaphore:{lowered} :notes"];
    limit_beside_outdated_notes_applies: "d29e679"..="a758d6e", [
        "semaphore:{set-to-other} :notes",
        "semaphore:{set-to-same} :notes",
    ];
    pause_lasts_until_it_ends_or_is_resumed: "aba374c".., ["semaphore:{paused} :gone :notes"];
}

async fn stored_limits_bind_the_working_tree(dump: &Dump) {
    let restored = Restored::from(dump).await;
    assert_usage(&restored, "first-use", 1, 2).await;
    assert_usage(&restored, "idle", 0, 3).await;
    restored.server.advance(29 * 24 * HOUR);
    assert_usage(&restored, "set-limit", 0, 7).await;
}

async fn first_limit_is_lowered_but_not_raised(dump: &Dump) {
    let restored = Restored::from(dump).await;
    assert_eq!(later_limit_with(&restored, "first-use", 5).await, 2);
    assert_eq!(limit_with(&restored, "first-use", 1).await, 1);
    assert_eq!(later_limit_with(&restored, "first-use", 5).await, 2);
    semaphore(&restored, "first-use", 99).reset_limit().await.expect("a reply");
    assert_usage(&restored, "first-use", 1, 5).await;
}

async fn set_limit_without_notes_is_an_upper_bound(dump: &Dump) {
    let restored = Restored::from(dump).await;
    assert_eq!(limit_with(&restored, "set-limit", 5).await, 5);
    assert_eq!(later_limit_with(&restored, "set-limit", 9).await, 7);
}

/// A process with the number 3 uses `overridden`.
async fn set_limit_wins_until_it_is_reset(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for (name, set, lowest) in [("set-limit", 7, 4), ("overridden", 6, 3)] {
        assert_eq!(limit_with(&restored, name, 4).await, set, "{name}");
        semaphore(&restored, name, 99).reset_limit().await.expect("a reply");
        assert_eq!(limit_with(&restored, name, 4).await, lowest, "{name}");
    }
}

async fn lowest_limit_lasts_while_its_process_does(dump: &Dump) {
    let restored = Restored::from(dump).await;
    assert_usage(&restored, "lowest", 2, 3).await;
    for _ in 0..2 {
        restored.server.advance(2 * MINUTE);
        let _connected = restored.listen().await;
        assert_eq!(limit_with(&restored, "lowest", 9).await, 3);
    }
    assert_eq!(later_limit_with(&restored, "lowest", 9).await, 9);
}

/// The first use has stored 4, which only the notes remember.
async fn lowered_limit_returns_to_its_bound(dump: &Dump) {
    let restored = Restored::from(dump).await;
    assert_eq!(limit_with(&restored, "lowered", 9).await, 2);
    assert_eq!(later_limit_with(&restored, "lowered", 9).await, 4);
}

/// 9957db0 has called `set_limit` after the release, and has left the notes as they were. Those of `set-to-other` say
/// that 8 was set. Those of `set-to-same` say that 3 is the number of a process.
async fn limit_beside_outdated_notes_applies(dump: &Dump) {
    let restored = Restored::from(dump).await;
    assert_usage(&restored, "set-to-other", 0, 7).await;
    assert_eq!(limit_with(&restored, "set-to-other", 5).await, 5);
    assert_eq!(later_limit_with(&restored, "set-to-other", 9).await, 7);

    assert_usage(&restored, "set-to-same", 0, 3).await;
    assert_eq!(limit_with(&restored, "set-to-same", 2).await, 2);
}

async fn pause_lasts_until_it_ends_or_is_resumed(dump: &Dump) {
    for is_resumed in [true, false] {
        let restored = Restored::from(dump).await;
        let paused = semaphore(&restored, "paused", 99);
        assert_eq!(paused.usage().await.expect("a reply").resumes_in.map(minutes), Some(30));
        assert_eq!(paused.holders().await.expect("a reply").len(), 1, "a pause is no holder");
        restored.server.advance(28 * MINUTE);
        assert!(paused.try_acquire().await.expect("a reply").is_none());
        if is_resumed {
            paused.resume().await.expect("a reply");
        } else {
            restored.server.advance(2 * MINUTE);
        }
        assert_usage(&restored, "paused", 1, 2).await;
    }
}

fn semaphore(restored: &Restored, name: &str, limit: u32) -> Semaphore {
    Semaphore::new(&restored.session, name, limit).expect("a name and a limit")
}

/// The semaphore reports this usage, and grants exactly the other permits.
async fn assert_usage(restored: &Restored, name: &str, used: u32, limit: u32) {
    let semaphore = semaphore(restored, name, 99);
    let rest = semaphore.many(limit - used).expect("a number").try_acquire().await.expect(name);
    assert!(semaphore.try_acquire().await.expect("a reply").is_none(), "{name}");
    rest.expect(name).release().await.expect(name);
    let usage = semaphore.usage().await.expect("a reply");
    assert_eq!((usage.used, usage.limit), (used, limit), "{name}");
}

/// Uses the semaphore with this number, and returns the limit in force.
async fn limit_with(restored: &Restored, name: &str, number: u32) -> u32 {
    // Only the server's clock is moved. So another number has to make the session state this one again.
    if let Some(permit) = semaphore(restored, name, 99).try_acquire().await.expect("a reply") {
        permit.release().await.expect("a permit");
    }
    let semaphore = semaphore(restored, name, number);
    if let Some(permit) = semaphore.try_acquire().await.expect("a reply") {
        permit.release().await.expect("a permit");
    }
    semaphore.usage().await.expect("a reply").limit
}

/// The same once all earlier numbers have expired, which takes two reviews.
async fn later_limit_with(restored: &Restored, name: &str, number: u32) -> u32 {
    for _ in 0..2 {
        limit_with(restored, name, number).await;
        restored.server.advance(2 * MINUTE);
    }
    limit_with(restored, name, number).await
}
