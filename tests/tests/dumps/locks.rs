//! Holds, fencing tokens, cool-downs and tombstones.

use leasehold::{Mutex, Name, Owner, QuorumLock, QuorumOptions, RwLock, Semaphore};
use leasehold_tests::units::{HOUR, MINUTE};

use crate::dump::Dump;
use crate::inventory::checks;
use crate::kinds::{BUSY, HOLDER, Kind, Lock};
use crate::restored::{PATIENCE, Restored, minutes};

const HELD: [&str; 5] = [
    "mutex:{mutex} :token",
    "fair:{fair} :token",
    "rwlock:{write} :notes :token",
    "rwlock:{read} :notes :token",
    "semaphore:{permits} :notes",
];

const COOLING: [&str; 4] = [
    "mutex:{cooling} :token",
    "fair:{cooling} :token",
    "rwlock:{cooling} :notes :token",
    "semaphore:{cooling} :notes",
];

checks! {
    holders_are_listed_and_exclude_others: .., HELD;
    holds_are_adopted_with_their_tokens: .., HELD;
    owners_enter_their_holds_again: .., HELD;
    escaped_names_lead_to_their_holds: .., [
        "mutex:{order%3A%7B42%7D%3D%25é} :token",
        "mutex:{bytes*\\0\\xFF} :token",
        "mutex:{shop%3A%7B1%7D%3D%25}=order%3A42 :token",
    ];
    tokens_grow_although_the_clock_is_behind: .., [
        "mutex:{released}:token",
        "fair:{released}:token",
        "rwlock:{released}:token",
    ];
    hold_without_a_stored_token_is_adopted: "d29e679".., ["mutex:{forgetful}"];
    cool_downs_keep_others_out_until_they_end: .., COOLING;
    cool_down_outlasts_the_lease: .., ["mutex:{cooling-long} :token"];
    cooling_holder_shows_the_end: .., COOLING;
    exchanged_holds_keep_their_new_share: .., [
        "rwlock:{downgraded} :notes :token",
        "rwlock:{upgraded} :notes :token",
    ];
    tombstones_of_exchanges_are_kept: "d29e679".., [
        "rwlock:{downgraded}:gone",
        "rwlock:{upgraded}:gone",
    ];
    members_of_a_multi_lock_are_held: .., [
        "mutex:{multi} :token",
        "fair:{multi} :token",
        "rwlock:{multi} :notes :token",
        "semaphore:{multi} :notes",
    ];
    quorum_lock_is_held_until_it_expires: .., ["quorum:{quorum} :token"];
    mark_of_an_ended_session_expires: "d29e679".., ["mark:*"];
    passing_mutex_keeps_its_reserved_tokens: "9957db0".., ["mutex:{passing} :token"];
    passing_permit_is_an_ordinary_hold: "a758d6e".., ["semaphore:{passing} :notes"];
    adopted_holds_are_adopted_again: .., ["fair:{adopted} :token", "semaphore:{adopted} :notes"];
    tombstones_are_kept_beside_new_ones: .., ["fair:{adopted}:gone", "semaphore:{adopted}:gone"];
    holds_of_named_owners_end_like_others: ..="b6eb8b7", [
        "mutex:{named} :token",
        "fair:{named} :token",
        "rwlock:{named-write} :notes :token",
        "rwlock:{named-read} :notes",
    ];
    split_and_merged_permits_keep_their_numbers: ..="b6eb8b7", ["semaphore:{split} :gone :notes"];
}

/// Each owner has two holds, except for the permits of the first release.
async fn holders_are_listed_and_exclude_others(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for (kind, name) in BUSY {
        let lock = Lock::new(&restored.session, kind, name);
        let holders = lock.holders().await;
        if kind == Kind::Permits {
            assert_eq!(holders.iter().map(|holder| holder.permits).sum::<u32>(), 3);
        } else {
            assert_eq!(holders.len(), 2, "{name}");
        }
        for holder in holders {
            assert_eq!((&*holder.label, &*holder.host, holder.pid), (HOLDER, "writer", dump.pid()));
            assert_eq!(holder.exclusive, !matches!(kind, Kind::Read | Kind::Permits), "{name}");
            assert_eq!(minutes(holder.remaining), 60, "{name}");
            assert!(holder.held_for < MINUTE && !holder.cooling, "{holder:?}");
        }
        assert!(lock.try_rival().await.is_none(), "{name}");
    }
    // The waiters end at the same time.
    restored.server.advance(HOUR);
    for (kind, name) in BUSY {
        assert!(Lock::new(&restored.session, kind, name).try_rival().await.is_some(), "{name}");
    }
}

async fn holds_are_adopted_with_their_tokens(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for (kind, name) in BUSY {
        let lock = Lock::new(&restored.session, kind, name);
        assert!(lock.adopt(&Owner::new()).await.is_err(), "{name}");
        let hold = lock.adopt(&dump.owner(name)).await.expect(name);
        assert_eq!(hold.token, dump.token(name), "{name}");
        assert!(kind != Kind::Permits || lock.holders().await[0].permits == 3);
        assert_eq!(lock.labels().await, [""], "{name}: one hold replaces all of the owner");
        hold.guard.release().await.expect(name);
    }
}

async fn owners_enter_their_holds_again(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for (kind, name) in BUSY.into_iter().filter(|(kind, _)| *kind != Kind::Permits) {
        let lock = Lock::new(&restored.session, kind, name);
        let hold = lock.try_reenter(&dump.owner(name)).await.expect(name);
        assert_eq!(hold.token, dump.token(name), "{name}");
        hold.guard.release().await.expect(name);
        assert_eq!(lock.labels().await, [HOLDER; 2], "{name}");
    }
}

async fn escaped_names_lead_to_their_holds(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let in_group = Name::in_group("shop:{1}=%", "order:42");
    for name in [Name::new("order:{42}=%é"), Name::new(b"bytes \0\xff"), in_group] {
        let mutex = Mutex::new(&restored.session, name.clone()).expect("a name");
        assert!(mutex.try_acquire().await.expect("a reply").is_none(), "{name}");
    }
}

async fn tokens_grow_although_the_clock_is_behind(dump: &Dump) {
    // The rival of a reader is a writer.
    for (kind, hold) in [(Kind::Mutex, "mutex"), (Kind::Fair, "fair"), (Kind::Read, "write")] {
        // A session remembers the tokens that it has seen, so each lock gets a new one.
        let restored = Restored::with_slow_clock(dump).await;
        let next = Lock::new(&restored.session, kind, "released").try_rival().await.expect(hold);
        assert!(next.token > dump.token(&format!("released {hold}")), "{hold}");
    }
}

async fn hold_without_a_stored_token_is_adopted(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let lock = Lock::new(&restored.session, Kind::Mutex, "forgetful");
    let hold = lock.adopt(&dump.owner("forgetful")).await.expect("a hold");
    assert_eq!(hold.token, dump.token("forgetful"));
    hold.guard.release().await.expect("a hold");
    assert!(lock.try_rival().await.expect("a free lock").token > hold.token);
}

async fn cool_downs_keep_others_out_until_they_end(dump: &Dump) {
    for kind in [Kind::Mutex, Kind::Fair, Kind::Write, Kind::Permits] {
        let restored = Restored::from(dump).await;
        let lock = Lock::new(&restored.session, kind, "cooling");
        let [holder] = &lock.holders().await[..] else { panic!("{kind:?} has no single holder") };
        assert_eq!((holder.cooling, &*holder.label), (true, HOLDER));
        assert_eq!(lock.remaining().await.map(minutes), Some(30), "{kind:?}");
        restored.server.advance(28 * MINUTE);
        assert!(lock.try_rival().await.is_none(), "{kind:?}");
        restored.server.advance(2 * MINUTE);
        assert!(lock.try_rival().await.is_some(), "{kind:?}");
    }
}

/// The lease was 10 minutes, and the cool-down lasts for 30.
async fn cool_down_outlasts_the_lease(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let lock = Lock::new(&restored.session, Kind::Mutex, "cooling-long");
    restored.server.advance(20 * MINUTE);
    assert!(lock.try_rival().await.is_none(), "the cool-down has ended with the lease");
    restored.server.advance(10 * MINUTE);
    assert!(lock.try_rival().await.is_some());
}

async fn cooling_holder_shows_the_end(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for kind in [Kind::Mutex, Kind::Fair, Kind::Write, Kind::Permits] {
        let holders = Lock::new(&restored.session, kind, "cooling").holders().await;
        assert_eq!(minutes(holders[0].remaining), 30, "{kind:?}");
    }
}

async fn exchanged_holds_keep_their_new_share(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for (kind, name, holders) in [(Kind::Read, "downgraded", 2), (Kind::Write, "upgraded", 1)] {
        let lock = Lock::new(&restored.session, kind, name);
        assert_eq!(lock.holders().await.len(), holders, "{name}");
        assert!(lock.try_rival().await.is_none(), "{name}");
        let reader =
            RwLock::new(&restored.session, name).expect("a name").read().try_acquire().await;
        assert_eq!(reader.expect("a reply").is_some(), kind == Kind::Read);
        assert_eq!(lock.adopt(&dump.owner(name)).await.expect(name).token, dump.token(name));
    }
}

async fn tombstones_of_exchanges_are_kept(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for name in ["downgraded", "upgraded"] {
        let key = format!("rwlock:{{{name}}}:gone");
        assert!(!Lock::new(&restored.session, Kind::Read, name).force_release().await.is_empty());
        let members = restored.members(&key);
        assert!(dump.pairs(&key).keys().all(|id| members.contains(id)), "{members:?}");
    }
}

async fn members_of_a_multi_lock_are_held(dump: &Dump) {
    for kind in [Kind::Mutex, Kind::Fair, Kind::Write, Kind::Permits] {
        assert_held_until_it_ends(dump, kind, "multi").await;
    }
}

/// All three servers get the data of the one that was dumped.
async fn quorum_lock_is_held_until_it_expires(dump: &Dump) {
    let mut servers = Vec::new();
    for _ in 0..3 {
        servers.push(Restored::from(dump).await);
    }
    let sessions = Vec::from_iter(servers.iter().map(|restored| restored.session.clone()));
    let options = QuorumOptions::default().node_timeout(PATIENCE);
    let lock = QuorumLock::with_options(&sessions, "quorum", options).expect("three servers");
    assert!(lock.try_acquire().await.expect("a reply").is_none());
    servers.iter().for_each(|restored| restored.server.advance(HOUR));
    let guard = lock.acquire_within(PATIENCE).await.expect("a free lock");
    assert!(Some(guard.fencing_token().get()) > dump.token("quorum"));
}

/// Only the process that has written a mark ever looks for it.
async fn mark_of_an_ended_session_expires(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let marks = || {
        let keys = restored.server.redis(|redis| redis.snapshot()).into_keys();
        keys.filter(|key| key.0.starts_with(b"app:lh1:mark:")).count()
    };
    assert_eq!(marks(), 1);
    restored.server.advance(HOUR);
    assert_eq!(marks(), 0);
}

/// The task in the dump has the lowest of the 64 tokens of its hold.
async fn passing_mutex_keeps_its_reserved_tokens(dump: &Dump) {
    assert!(dump.pairs("mutex:{passing}").keys().any(|id| id.contains("|p|")));
    assert_held_until_it_ends(dump, Kind::Mutex, "passing").await;
    let restored = Restored::with_slow_clock(dump).await;
    let lock = Lock::new(&restored.session, Kind::Mutex, "passing");
    lock.force_release().await;
    let next = lock.try_rival().await.expect("a free lock");
    assert!(next.token > dump.token("passing").map(|first| first + 63));
}

async fn passing_permit_is_an_ordinary_hold(dump: &Dump) {
    assert_held_until_it_ends(dump, Kind::Permits, "passing").await;
}

/// The number of adopted permits is not the one in the id of their hold.
async fn adopted_holds_are_adopted_again(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for (kind, name) in [(Kind::Fair, "adopted fair"), (Kind::Permits, "adopted permits")] {
        let lock = Lock::new(&restored.session, kind, "adopted");
        assert!(lock.try_rival().await.is_none(), "{name}");
        let hold = lock.adopt(&dump.owner(name)).await.expect(name);
        assert_eq!(hold.token, dump.token(name));
        assert!(kind != Kind::Permits || lock.holders().await[0].permits == 2);
    }
}

/// Tombstones concern only the calls of the process that has ended, so no method shows them.
async fn tombstones_are_kept_beside_new_ones(dump: &Dump) {
    for (kind, name, key) in [
        (Kind::Fair, "adopted fair", "fair:{adopted}:gone"),
        (Kind::Permits, "adopted permits", "semaphore:{adopted}:gone"),
    ] {
        let restored = Restored::from(dump).await;
        let stored = dump.pairs(key);
        let lock = Lock::new(&restored.session, kind, "adopted");
        let _hold = lock.adopt(&dump.owner(name)).await.expect(name);
        lock.force_release().await;
        let (old, new): (Vec<_>, Vec<_>) =
            restored.members(key).into_iter().partition(|member| stored.contains_key(member));
        assert_eq!(old.len(), stored.len(), "{key}");
        for reason in ["adopted|", "forced|"] {
            let has_reason = |members: &[String]| members.iter().any(|it| it.starts_with(reason));
            // The first release stored no reason for the adoption of a fair lock.
            let was_stored = dump.is_since("9957db0") || (kind, reason) != (Kind::Fair, "adopted|");
            assert_eq!(has_reason(&old), was_stored, "{reason} in {old:?}");
            assert!(has_reason(&new), "{reason} in {new:?}");
        }
    }
}

/// No `Owner` can have such a name any more, so these holds cannot be adopted.
async fn holds_of_named_owners_end_like_others(dump: &Dump) {
    assert_eq!(dump.pairs("mutex:{named}")["owner"], "job-42");
    assert_held_until_it_ends(dump, Kind::Mutex, "named").await;
    assert_held_until_it_ends(dump, Kind::Fair, "named").await;
    assert_held_until_it_ends(dump, Kind::Write, "named-write").await;
    assert_held_until_it_ends(dump, Kind::Read, "named-read").await;
}

async fn split_and_merged_permits_keep_their_numbers(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let semaphore = Semaphore::new(&restored.session, "split", 99).expect("a name");
    assert!(semaphore.try_acquire().await.expect("a reply").is_none());
    for (permits, left) in [(4, 2), (2, 0)] {
        let ended = semaphore.force_release(|holder| holder.permits == permits).await;
        assert_eq!(ended.expect("a reply").len(), 1);
        let usage = semaphore.usage().await.expect("a reply");
        assert_eq!((usage.used, usage.limit), (left, 6));
    }
}

/// The only hold is listed and excludes others, until it is released by force or expires.
async fn assert_held_until_it_ends(dump: &Dump, kind: Kind, name: &str) {
    for is_forced in [true, false] {
        let restored = Restored::from(dump).await;
        let lock = Lock::new(&restored.session, kind, name);
        assert_eq!(lock.labels().await, [HOLDER], "{kind:?} {name}");
        assert!(lock.try_rival().await.is_none(), "{kind:?} {name}");
        if is_forced {
            assert_eq!(lock.force_release().await.len(), 1, "{kind:?} {name}");
        } else {
            restored.server.advance(HOUR);
        }
        assert!(lock.try_rival().await.is_some(), "{kind:?} {name}");
    }
}
