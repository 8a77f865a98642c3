//! A shared cache, and a herd of readers.

use std::cell::Cell;

use futures_util::FutureExt;
use leasehold::rwlock::UpgradeError;
use leasehold::{AcquireError, FencingToken, RwLock, Session};
use leasehold_tests::units::{MS, SECOND};
use tokio::time::sleep;

use super::{CROWD, FINISHED, assert_published, at_once, with_fleet, work};

async fn refresh_prices(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
    let prices = RwLock::new(session, "price list")?;

    let reading = prices.read().acquire().await?;
    if reading.while_held(are_current()).await? {
        return Ok(());
    }
    let writing = match prices.try_upgrade(reading).await {
        Ok(writing) => writing,
        // Others are reading. Release the lock, and wait as a writer.
        Err(UpgradeError::Refused(reading)) => {
            drop(reading);
            prices.write().acquire().await?
        }
        Err(error) => return Err(error.into()),
    };
    // Check again, because another caller may have updated the prices while this one waited.
    if !writing.while_held(are_current()).await? {
        writing.while_held(update(writing.fencing_token())).await?;
    }
    Ok(())
}

async fn are_current() -> bool {
    sleep(2 * MS).await;
    FINISHED.get() > 0
}

async fn update(_token: FencingToken) {
    work(100 * MS).await;
}

#[test]
fn documentation_shows_the_tested_code() {
    let source = include_str!("rwlock.rs");
    assert_published("leasehold-rwlock/src/rwlock.rs", "fn refresh_prices", source);
}

#[test]
fn stale_prices_are_updated_once() {
    with_fleet(async |fleet| {
        for callers in [CROWD, CROWD, 1] {
            at_once(callers, async |it| refresh_prices(fleet.session(it)).await.unwrap()).await;
            assert_eq!(FINISHED.take(), 1);
        }
    });
}

#[test]
fn only_waiters_fail_in_an_outage() {
    with_fleet(async |fleet| {
        let failed = Cell::new(0);
        let failing = at_once(CROWD, async |it| {
            if let Err(error) = refresh_prices(fleet.session(it)).await {
                assert!(
                    matches!(error.downcast_ref(), Some(AcquireError::TimedOut { .. })),
                    "{error}"
                );
                failed.set(failed.get() + 1);
            }
        });
        tokio::join!(failing, fleet.outage_after(50 * MS));
        assert_eq!(failed.get(), CROWD - 1);
        at_once(CROWD, async |it| refresh_prices(fleet.session(it)).await.unwrap()).await;
        assert_eq!(FINISHED.get(), 1);
    });
}

#[test]
fn short_wait_bounds_the_herd_of_readers() {
    for (wait, herd) in [(5 * SECOND, 400..=400), (200 * MS, 1..=40)] {
        with_fleet(async move |fleet| {
            let lock = |caller| RwLock::new(fleet.session(caller), "price list").unwrap();
            let writing = lock(0).write().acquire().await.unwrap();
            let read = |it| lock(it).read().acquire_within(wait).map(|it| it.is_ok()).boxed();
            let (admitted, ()) = tokio::join!(fleet.arrivals(400, 5 * MS, &read), async {
                sleep(2 * SECOND).await;
                drop(writing);
            });
            assert!(herd.contains(&admitted), "{admitted} with {wait:?}");
        });
    }
}
