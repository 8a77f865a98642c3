//! Transfers, payments to one merchant, and more than 64 items.

use std::time::Duration;

use futures_util::FutureExt;
use leasehold::multi_lock::Lockable;
use leasehold::{AcquireError, MultiGuard, MultiLock, Mutex, Owner, Semaphore, Session};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{CROWD, Fleet, assert_published, at_once, with_fleet};

/// Both accounts are mutexes, for example.
async fn transfer(
    from: impl Lockable,
    to: impl Lockable,
) -> Result<(), Box<dyn std::error::Error>> {
    let guard = MultiLock::of(&from).and(&to).acquire().await?; // waits up to 5 s
    guard.while_held(move_money(&guard)).await?; // stops if either lock is lost
    Ok(())
}

async fn move_money(guard: &MultiGuard) {
    for (name, token) in guard.tokens() {
        println!("updating {name}, with fencing token {token}");
    }
}

async fn pay(session: &Session, from: u32, to: u32) -> Result<(), Box<dyn std::error::Error>> {
    let customer = Mutex::new(session, format!("customer:{from}"))?;
    let merchant = Mutex::new(session, format!("merchant:{to}"))?;
    let guard = MultiLock::of(&customer).and(&merchant).acquire().await?; // both, or none
    guard.while_held(charge()).await?;
    Ok(())
}

async fn charge() {
    tokio::time::sleep(std::time::Duration::from_millis(20)).await; // stands for your work
}

/// The locks belong to one session, and none is named twice.
async fn lock_all(mut locks: Vec<impl Lockable>) -> Result<Vec<MultiGuard>, AcquireError> {
    locks.sort_by_cached_key(|lock| lock.member().key().to_vec());
    let mut guards = Vec::new();
    for part in locks.chunks(64) {
        guards.push(MultiLock::all(part).acquire().await?);
    }
    Ok(guards)
}

#[test]
fn documentation_shows_the_tested_code() {
    let source = include_str!("multi_lock.rs");
    assert_published("leasehold-multi-lock/src/multi.rs", "fn transfer", source);
    assert_published("leasehold-multi-lock/README.md", "fn transfer", source);
    assert_published("leasehold/src/guide/primitives.md", "fn pay", source);
    assert_published("leasehold-multi-lock/src/multi.rs", "fn lock_all", source);
}

fn mutex(fleet: &Fleet, caller: usize, name: &str) -> Mutex {
    Mutex::new(fleet.session(caller), name).unwrap()
}

#[test]
fn opposite_transfers_succeed_before_and_after_an_outage() {
    with_fleet(async |fleet| {
        let call = async |it: usize| {
            let [from, to] = [["a", "b"], ["b", "a"]][it % 2].map(|name| mutex(fleet, it, name));
            transfer(from, to).await
        };
        at_once(CROWD, async |it| call(it).await.unwrap()).await;
        let (_, refused) = tokio::join!(fleet.outage_after(Duration::ZERO), call(0));
        assert!(refused.unwrap_err().downcast::<AcquireError>().unwrap().is_retryable());
        at_once(CROWD, async |it| call(it).await.unwrap()).await;
    });
}

#[test]
fn finished_payment_succeeds_although_its_release_fails() {
    with_fleet(async |fleet| {
        for _ in 0..2 {
            pay(fleet.session(0), 7, 1).await.unwrap();
            tokio::join!(pay(fleet.session(0), 7, 1), fleet.outage_after(15 * MS)).0.unwrap();
        }
    });
}

#[test]
fn stuck_customer_stops_no_other_payment() {
    with_fleet(async |fleet| {
        let _stuck = mutex(fleet, 0, "customer:700").acquire().await.unwrap();
        let (refused, ()) = tokio::join!(pay(fleet.session(1), 700, 1), async {
            sleep(100 * MS).await;
            let start = Instant::now();
            at_once(CROWD, async |it| {
                pay(fleet.session(it), it.try_into().unwrap(), 1).await.unwrap()
            })
            .await;
            assert!(start.elapsed() < 3 * SECOND);
        });
        assert!(refused.is_err());
    });
}

#[test]
fn short_waits_free_a_shared_first_member() {
    for (wait, expected) in [(5 * SECOND, 0), (100 * MS, 10)] {
        with_fleet(async move |fleet| {
            let pair = |it| {
                MultiLock::all(
                    ["bank", &format!("customer:{it}")].map(|name| mutex(fleet, it, name)),
                )
            };
            let _stuck = mutex(fleet, 0, "customer:700").acquire().await.unwrap();
            let retries = async {
                for attempt in 0..5 {
                    pair(700).acquire_within(wait).await.unwrap_err();
                    sleep((100 << attempt) * MS).await;
                }
            };
            let other = |it| {
                let lock = pair(it);
                async move { lock.acquire_within(SECOND).await.is_ok() }.boxed()
            };
            let ((), served) = tokio::join!(retries, async {
                sleep(50 * MS).await;
                fleet.arrivals(10, 200 * MS, &other).await
            });
            assert_eq!(served, expected);
        });
    }
}

#[test]
fn version_with_both_names_excludes_old_and_new() {
    with_fleet(async |fleet| {
        let both = MultiLock::all(["bank", "customer:1", "merchant"].map(|it| mutex(fleet, 0, it)));
        for shared in ["bank", "merchant"] {
            let other = MultiLock::all([shared, "customer:2"].map(|it| mutex(fleet, 1, it)));
            let guard = other.acquire().await.unwrap();
            assert!(both.try_acquire().await.unwrap().is_none());
            guard.release().await.unwrap();
        }
        both.acquire().await.unwrap().release().await.unwrap();
    });
}

#[test]
fn members_are_counted_after_merging() {
    with_fleet(async |fleet| {
        let stripes = |count| {
            MultiLock::all((0..1000).map(|id| mutex(fleet, 0, &format!("items:{}", id % count))))
        };
        let guard = stripes(64).acquire().await.unwrap();
        assert_eq!(guard.tokens().count(), 64);
        guard.release().await.unwrap();

        let limit = Semaphore::new(fleet.session(0), "limit", 200).unwrap();
        let _permits = MultiLock::all([&limit; 100]).try_acquire().await.unwrap().unwrap();
        assert_eq!(limit.usage().await.unwrap().used, 100);

        // The two owners would be another error, if the list were read that far.
        let first = mutex(fleet, 0, "items:0");
        let too_many = stripes(65).and(&first.by(&Owner::new())).and(&first.by(&Owner::new()));
        let refused = too_many.acquire().await.unwrap_err().to_string();
        assert!(refused.contains("1 to 64 locks, not 65 or more"), "{refused}");
    });
}

#[test]
fn overlapping_parts_do_not_deadlock() {
    with_fleet(async |fleet| {
        at_once(8, async |it| {
            let items = (0..70).map(|item| mutex(fleet, it, &format!("item:{}", it * 69 + item)));
            assert_eq!(lock_all(items.collect()).await.unwrap().len(), 2);
        })
        .await;
    });
}
