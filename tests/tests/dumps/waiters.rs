//! The queues of locks. Each has the waiter `first`, which gets messages, and the waiter `second`, which polls.

use leasehold_tests::units::MINUTE;

use crate::dump::Dump;
use crate::inventory::checks;
use crate::kinds::{BUSY, Kind, Lock};
use crate::restored::{Restored, minutes};

const FIRST: &str = "first é|";
const SECOND: &str = "second é|";

const QUEUES: [&str; 10] = [
    "mutex:{mutex}:queue",
    "mutex:{mutex}:timeout",
    "fair:{fair}:queue",
    "fair:{fair}:timeout",
    "rwlock:{write}:queue",
    "rwlock:{write}:timeout",
    "rwlock:{read}:queue",
    "rwlock:{read}:timeout",
    "semaphore:{permits}:queue",
    "semaphore:{permits}:timeout",
];

checks! {
    waiters_are_listed_in_order: .., QUEUES;
    waiters_are_granted_the_lock_in_order: .., QUEUES;
    expected_waiter_needs_no_subscriber: .., QUEUES;
    stand_in_keeps_the_lock_for_absent_waiters: "d29e679".., ["fair:{absent} :queue :timeout :token"];
}

async fn waiters_are_listed_in_order(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for (kind, name) in BUSY {
        let waiters = Lock::new(&restored.session, kind, name).waiters().await;
        assert_eq!(Vec::from_iter(waiters.iter().map(|it| &it.label)), [FIRST, SECOND], "{name}");
        for waiter in waiters {
            assert_eq!((&*waiter.host, waiter.pid), ("writer", dump.pid()));
            assert_eq!(waiter.exclusive, !matches!(kind, Kind::Write | Kind::Permits), "{name}");
            assert!(kind != Kind::Permits || waiter.permits == 2, "{waiter:?}");
            assert!(waiter.waiting_for < MINUTE, "{waiter:?}");
        }
    }
}

async fn waiters_are_granted_the_lock_in_order(dump: &Dump) {
    for (kind, name) in BUSY {
        let restored = Restored::from(dump).await;
        let mut listener = restored.listen().await;
        let lock = Lock::new(&restored.session, kind, name);
        lock.force_release().await;
        // The former holders are notified first.
        let grant = loop {
            let message = listener.message().await;
            if message[1] == "1" {
                break message;
            }
        };
        if kind == Kind::Write {
            assert_eq!(lock.labels().await, [FIRST, SECOND], "readers enter together");
            assert_eq!(grant[2].parse().ok(), dump.token(name));
            continue;
        }
        assert!(grant[2].parse().ok() > dump.token(name), "{name}: {grant:?}");
        assert_eq!(lock.labels().await, [FIRST], "{name}");
        lock.force_release().await;
        assert_eq!(lock.labels().await, [SECOND], "{name}");
    }
}

/// The first two releases expect a waiter for only a second, so the clock is behind.
async fn expected_waiter_needs_no_subscriber(dump: &Dump) {
    let restored = Restored::with_slow_clock(dump).await;
    for (kind, name) in BUSY {
        let lock = Lock::new(&restored.session, kind, name);
        lock.force_release().await;
        assert_eq!(lock.labels().await, [SECOND], "{name}");
    }
}

/// The server had lost the queue of a lock with `wait_for_absent`.
async fn stand_in_keeps_the_lock_for_absent_waiters(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let lock = Lock::new(&restored.session, Kind::Fair, "absent");
    lock.force_release().await;
    assert_eq!(lock.labels().await, ["kept for absent waiters"]);
    assert!(minutes(lock.holders().await[0].remaining) >= 30);
    lock.force_release().await;
    assert_eq!(lock.labels().await, [FIRST], "it is expected, although it has no subscriber");
}
