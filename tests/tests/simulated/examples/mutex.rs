//! The mutex and the fair lock.

use leasehold::{
    FairLock, FencingToken, LockOptions, Lost, Mutex, MutexGuard, ReleaseError, Session,
};
use leasehold_tests::markdown::assert_function_published;
use leasehold_tests::units::{MINUTE, SECOND};
use tokio::time::sleep;

use super::{CROWD, FINISHED, assert_published, at_once, with_fleet, work};

async fn send_invoices(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
    let mutex = Mutex::new(session, "invoices")?;
    let Some(guard) = mutex.try_acquire().await? else {
        println!("another machine is sending the invoices");
        return Ok(());
    };
    let count = guard.while_held(send_all(guard.fencing_token())).await?;
    println!("{count} invoices sent");
    // After a drop, the next try could still find the lock busy.
    match guard.release().await {
        Err(ReleaseError::Lost(lost)) => return Err(lost.into()),
        Err(unconfirmed) => eprintln!("{unconfirmed}"), // the work is done all the same
        Ok(()) => {}
    }
    Ok(())
}

async fn send_all(_token: FencingToken) -> u32 {
    work(MINUTE).await;
    17
}

async fn post_booking(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
    let options = LockOptions::default().label("booking 17").wait_forever().max_waiters(100);
    let lock = FairLock::with_options(session, "account:42", options)?;

    let (request, mut position) = lock.with_position();
    tokio::spawn(async move {
        while let Some(ahead) = position.next().await {
            println!("{ahead} jobs ahead of this one");
        }
    });
    let guard = request.acquire().await?;
    guard.while_held(async { /* post it, with guard.fencing_token() */ }).await?;
    Ok(())
}

async fn bill(session: &Session, order: u64) -> Result<(), Box<dyn std::error::Error>> {
    let mutex = Mutex::new(session, format!("order:{order}"))?;
    let guard = mutex.acquire().await?; // waits up to 5 s
    guard.while_held(charge(order, guard.fencing_token())).await?; // stops when it is lost
    Ok(())
}

async fn release(guard: MutexGuard) -> Result<(), Lost> {
    match guard.release().await {
        Err(ReleaseError::Lost(lost)) => return Err(lost),
        Err(unconfirmed) => eprintln!("{unconfirmed}"), // the session keeps trying
        Ok(()) => {}
    }
    Ok(())
}

async fn charge(_order: u64, _token: FencingToken) {
    work(SECOND).await;
}

#[test]
fn documentation_shows_the_tested_code() {
    let source = include_str!("mutex.rs");
    assert_published("leasehold-mutex/src/mutex.rs", "fn send_invoices", source);
    assert_published("leasehold-fair-lock/src/fair_lock.rs", "fn post_booking", source);
    assert_function_published("leasehold-mutex/README.md", "fn bill", source);
    assert_published("leasehold/src/guide/leases.md", "fn release", source);
}

#[test]
fn charged_order_succeeds_without_its_release() {
    with_fleet(async |fleet| {
        let run = || at_once(CROWD, async |it| bill(fleet.session(it), it as u64).await.unwrap());
        tokio::join!(run(), fleet.outage_after(SECOND / 2));
        run().await;
        assert_eq!(FINISHED.get(), 2 * CROWD);
    });
}

#[test]
fn one_caller_sends_the_invoices() {
    with_fleet(async |fleet| {
        let run = || at_once(CROWD, async |it| send_invoices(fleet.session(it)).await.unwrap());
        run().await;
        assert_eq!(FINISHED.take(), 1);
        tokio::join!(run(), fleet.outage_after(5 * SECOND));
        assert_eq!(FINISHED.take(), 1);
    });
}

#[test]
fn loss_reaches_the_caller() {
    with_fleet(async |fleet| {
        let (sent, ()) = tokio::join!(send_invoices(fleet.session(0)), async {
            sleep(SECOND).await;
            fleet.servers[0].clear();
        });
        assert!(sent.unwrap_err().is::<Lost>());
    });
}

#[test]
fn explicit_release_fails_only_for_a_loss() {
    with_fleet(async |fleet| {
        let acquire =
            async |name| Mutex::new(fleet.session(0), name).unwrap().acquire().await.unwrap();
        let lost = acquire("lost").await;
        fleet.servers[0].clear();
        release(lost).await.unwrap_err();
        let unconfirmed = acquire("unconfirmed").await;
        fleet.servers[0].restart(10 * SECOND);
        release(unconfirmed).await.unwrap();
    });
}

#[test]
fn bookings_wait_through_an_outage() {
    with_fleet(async |fleet| {
        let run = || at_once(CROWD, async |it| post_booking(fleet.session(it)).await.unwrap());
        run().await;
        let lock = FairLock::new(fleet.session(0), "account:42").unwrap();
        let earlier = lock.acquire().await.unwrap();
        tokio::join!(run(), async {
            fleet.outage_after(SECOND).await;
            drop(earlier);
        });
        sleep(SECOND).await; // The last guard is released in the background.
        assert!(!lock.is_locked().await.unwrap());
    });
}

#[test]
fn inner_guard_with_equal_options_keeps_the_minimum() {
    with_fleet(async |fleet| {
        let options = LockOptions::default().hold_at_least(MINUTE);
        let mutex = Mutex::with_options(fleet.session(0), "report", options).unwrap();
        let outer = mutex.acquire().await.unwrap();
        drop(mutex.by(outer.owner()).acquire().await.unwrap());
        outer.release().await.unwrap();
        sleep(MINUTE - SECOND).await;
        assert!(mutex.is_locked().await.unwrap());
        sleep(2 * SECOND).await;
        assert!(!mutex.is_locked().await.unwrap());
    });
}
