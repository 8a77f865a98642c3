//! The recipes of the guide's page "Combining limits".

use std::collections::BTreeSet;

use futures_util::future::join_all;
use leasehold::{AcquireError, LockOptions, Mutex, MutexGuard, Permit, Semaphore};
use leasehold_tests::scenarios::{Client, Kind};
use tokio::time::{Instant, sleep, timeout};

use crate::client::{HAND_OVER, MS, SECOND, play};

async fn admit(tenant: &Semaphore, global: &Semaphore) -> Result<[Permit; 2], AcquireError> {
    let own = tenant.acquire().await?;
    Ok([global.acquire().await?, own])
}

async fn claim(all: &Semaphore, gpus: &[Mutex]) -> Result<Gpu, AcquireError> {
    let permit = all.acquire().await?;
    loop {
        for (index, gpu) in gpus.iter().enumerate() {
            if let Some(guard) = gpu.try_acquire().await? {
                return Ok((index, guard, permit));
            }
        }
        // A mutex can outlast its permit: briefly after a drop, or up to a lease after a crash.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

type Gpu = (usize, MutexGuard, Permit);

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

#[test]
fn guide_shows_the_tested_code() {
    let page = include_str!("../../../crates/leasehold/src/guide/recipes.md");
    let blocks: Vec<_> = page.split("```").skip(1).step_by(2).collect();
    assert_eq!(blocks.len(), 3);
    for block in blocks {
        let (_imports, code) = block.split_once("\n\n").unwrap();
        assert!(include_str!("recipes.rs").contains(code), "{code}");
    }
}

#[test]
fn busy_tenant_leaves_global_permits_to_others() {
    play(Kind::OnePermit, async |rig| {
        let client = rig.client().await;
        let global = semaphore(&client, "global", 20);
        let [busy, quiet] = ["tenant:1", "tenant:2"].map(|name| semaphore(&client, name, 2));
        let backlog = join_all((0..50).map(async |_| {
            let _permits = admit(&busy, &global).await.unwrap();
            sleep(SECOND).await;
        }));
        tokio::join!(backlog, async {
            sleep(500 * MS).await;
            let _permits = timeout(HAND_OVER, admit(&quiet, &global)).await.unwrap().unwrap();
            assert_eq!(global.holders().await.unwrap().len(), 3);
        });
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
        let turnstile = mutex(&client, "bulk");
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
