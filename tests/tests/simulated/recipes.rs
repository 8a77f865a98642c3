//! The recipes that the guide and the API documentation show as functions. The suite `programs` runs whole programs.

mod back_off;
mod exclusive_jobs;
mod fleets;
mod migration;
mod table;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold::{
    AcquireError, ConfigError, LockOptions, Lost, Mutex, MutexGuard, Permit, Semaphore, Session,
};
use leasehold_tests::markdown::code_blocks;
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep, timeout};

use crate::client::{HAND_OVER, play};

type Error = Box<dyn std::error::Error + Send + Sync>;

fn tenant_limit(session: &Session, tenant: &str) -> Result<Semaphore, ConfigError> {
    let options = LockOptions::default().max_wait(Duration::from_secs(3600)).hold_forever();
    Semaphore::with_options(session, format!("tenant:{tenant}"), 2, options)
}

async fn run_limited<T>(
    tenant: &Semaphore,
    global: &Semaphore,
    work: impl Future<Output = T>,
) -> Result<T, Error> {
    let own = tenant.acquire().await?;
    let shared = own.while_held(global.acquire()).await??;
    Ok(own.while_held(shared.while_held(Box::pin(work))).await??)
}

async fn claim(all: &Semaphore, gpus: &[Mutex]) -> Result<Gpu, Error> {
    let permit = all.acquire().await?;
    loop {
        for (index, gpu) in gpus.iter().enumerate() {
            if let Some(guard) = gpu.try_acquire().await? {
                return Ok((index, guard, permit));
            }
        }
        // A mutex can outlast its permit: briefly after a drop, or up to a lease after a crash.
        permit.while_held(tokio::time::sleep(Duration::from_millis(100))).await?;
    }
}

type Gpu = (usize, MutexGuard, Permit);

fn turnstile(session: &Session) -> Result<Mutex, ConfigError> {
    // A job holds the turnstile while it waits for a worker, however long that takes.
    let options = LockOptions::default().max_wait(Duration::from_secs(3600)).hold_forever();
    Mutex::with_options(session, "bulk", options)
}

async fn bulk(turnstile: &Mutex, workers: &Semaphore) -> Result<Permit, AcquireError> {
    let _turn = turnstile.acquire().await?;
    workers.acquire().await
}

fn semaphore(client: &Client, name: &str, limit: u32) -> Semaphore {
    let options = LockOptions::default().wait_forever();
    Semaphore::with_options(client.session(), name, limit, options).unwrap()
}

fn mutex(client: &Client, name: &str) -> Mutex {
    Mutex::with_options(client.session(), name, LockOptions::default().wait_forever()).unwrap()
}

/// Checks that `source` contains the code of a block, from its first function on.
fn assert_is_tested(block: &str, source: &str) {
    let start = ["\nfn ", "\nasync fn "].into_iter().filter_map(|it| block.find(it)).min();
    assert!(source.contains(&block[start.unwrap()..]), "{block}");
}

#[test]
fn guide_shows_the_tested_code() {
    let blocks =
        code_blocks(include_str!("../../../crates/leasehold/src/guide/recipes.md"), "rust");
    assert_eq!(blocks.len(), 4);
    for block in blocks {
        assert_is_tested(
            block,
            concat!(include_str!("recipes.rs"), include_str!("recipes/table.rs")),
        );
    }
}

#[test]
fn busy_tenant_leaves_global_permits_to_others() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let global = semaphore(&client, "global", 20);
        let [busy, quiet] = ["1", "2"].map(|name| tenant_limit(client.session(), name).unwrap());
        let backlog = join_all((0..50).map(async |_| {
            run_limited(&busy, &global, async { sleep(SECOND).await }).await.unwrap();
        }));
        tokio::join!(backlog, async {
            sleep(500 * MS).await;
            let start = Instant::now();
            let work = async {
                assert!(start.elapsed() <= HAND_OVER);
                assert_eq!(global.holders().await.unwrap().len(), 3);
            };
            run_limited(&quiet, &global, work).await.unwrap();
        });
    });
}

/// The default `hold_at_most` would end during the work after the first pause, and during the second pause.
#[test]
fn tenant_keeps_its_limit_after_long_waits() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let global = semaphore(&client, "global", 20);
        let tenant = tenant_limit(client.session(), "1").unwrap();
        let running = Cell::new(0);
        let work = async || {
            running.set(running.get() + 1);
            assert!(running.get() <= 2);
            sleep(20 * SECOND).await;
            running.set(running.get() - 1);
        };
        for pause in [590 * SECOND, 11 * MINUTE] {
            global.pause(pause).await.unwrap();
            join_all((0..6).map(async |_| run_limited(&tenant, &global, work()).await.unwrap()))
                .await;
        }
    });
}

#[test]
fn outage_during_the_wait_starts_no_work() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let global = semaphore(&client, "global", 20);
        let tenant = tenant_limit(client.session(), "1").unwrap();
        global.pause(MINUTE).await.unwrap();
        let has_run = Cell::new(false);
        let request = client.run(run_limited(&tenant, &global, async { has_run.set(true) }));
        let (result, ()) = tokio::join!(request, async {
            sleep(SECOND).await;
            rig.silence(&client, MINUTE);
            sleep(2 * MINUTE).await;
        });
        assert!(result.unwrap_err().is::<Lost>() && !has_run.get());
    });
}

#[test]
fn work_stops_when_either_permit_is_lost() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let global = semaphore(&client, "global", 20);
        let tenant = tenant_limit(client.session(), "1").unwrap();
        for lost in [&tenant, &global] {
            let work = async {
                lost.force_release(|_| true).await.unwrap();
                pending::<()>().await;
            };
            let result = timeout(MINUTE, run_limited(&tenant, &global, work)).await.unwrap();
            assert!(result.unwrap_err().is::<Lost>());
        }
    });
}

#[test]
fn dropped_or_hung_work_frees_both_permits() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let global = semaphore(&client, "global", 20);
        let tenant = tenant_limit(client.session(), "1").unwrap();
        for (patience, is_dropped) in [(SECOND, true), (HOUR, false)] {
            let result = timeout(patience, run_limited(&tenant, &global, pending::<()>())).await;
            assert_eq!(result.is_err(), is_dropped);
            sleep(SECOND).await;
            for limit in [&tenant, &global] {
                assert_eq!(limit.usage().await.unwrap().used, 0);
            }
        }
    });
}

#[test]
fn gpu_search_ends_with_its_permit() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let all = semaphore(&client, "gpus", 1);
        let gpus = [mutex(&client, "gpu:0")];
        let _busy = gpus[0].acquire().await.unwrap();
        let (claimed, ()) = tokio::join!(claim(&all, &gpus), async {
            sleep(SECOND).await;
            all.force_release(|_| true).await.unwrap();
        });
        assert!(claimed.unwrap_err().is::<Lost>());
    });
}

#[test]
fn each_gpu_has_one_user_and_survives_crashes() {
    play(Kind::OnePermit, async |rig| {
        let claim_in = async |client: &Client| {
            let gpus = ["gpu:0", "gpu:1", "gpu:2"].map(|name| mutex(client, name));
            client.run(claim(&semaphore(client, "gpus", 3), &gpus)).await.unwrap()
        };
        let dying = rig.client().await;
        let _never_released = claim_in(&dying).await;
        rig.kill(&dying);

        let client = rig.client().await;
        let in_use = std::sync::Mutex::new(BTreeSet::new());
        let used = join_all((0..40).map(async |_| {
            let (index, _guard, _permit) = claim_in(&client).await;
            assert!(in_use.lock().unwrap().insert(index));
            sleep(3 * SECOND).await;
            in_use.lock().unwrap().remove(&index);
            index
        }));
        assert_eq!(BTreeSet::from_iter(used.await), BTreeSet::from([0, 1, 2]));
    });
}

#[test]
fn urgent_job_overtakes_the_bulk_backlog() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let workers = semaphore(&client, "workers", 4);
        let turnstile = turnstile(client.session()).unwrap();
        let start = Instant::now();
        let backlog = join_all((0..100).map(async |_| {
            let _permit = bulk(&turnstile, &workers).await.unwrap();
            sleep(SECOND).await;
        }));
        tokio::join!(backlog, async {
            sleep(1500 * MS).await;
            drop(workers.acquire_within(SECOND).await.unwrap());
        });
        assert!(start.elapsed() < 26 * SECOND, "the bulk work uses all permits");
    });
}

#[test]
fn turnstile_stays_closed_during_a_long_wait() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let workers = semaphore(&client, "workers", 4);
        let turnstile = turnstile(client.session()).unwrap();
        workers.pause(12 * MINUTE).await.unwrap();
        let backlog =
            join_all((0..3).map(async |_| drop(bulk(&turnstile, &workers).await.unwrap())));
        tokio::join!(backlog, async {
            sleep(11 * MINUTE).await;
            assert_eq!(workers.usage().await.unwrap().waiting, 1);
        });
    });
}
