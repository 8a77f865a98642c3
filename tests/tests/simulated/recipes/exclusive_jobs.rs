//! The recipe "Two periodic jobs that must not overlap".

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold::{FencingToken, LockOptions, Mutex, Session};
use leasehold_leader::{Job, Schedule};
use leasehold_tests::scenarios::Rig;
use leasehold_tests::units::{MINUTE, SECOND};
use tokio::time::{sleep, timeout};

use super::{Error, assert_is_tested, code_blocks};
use crate::jobs::{after_the_hour, play};

async fn run_both(session: &Session, shop: &impl Shop) -> Result<(), Error> {
    // Either run may take any time, so neither the wait nor the hold has a limit.
    let options = LockOptions::default().wait_forever().hold_forever();
    let catalog = Mutex::with_options(session, "shop:catalog", options)?;
    let import = Job::new(session, "shop:import", Schedule::every(Duration::from_secs(60)))?;
    let export = Job::new(session, "shop:export", Schedule::every(Duration::from_secs(300)))?;
    tokio::try_join!(
        import.run(|_| exclusively(&catalog, |token| shop.import(token))),
        export.run(|_| exclusively(&catalog, |token| shop.export(token))),
    )?;
    Ok(())
}

/// Returning would mark the tick as done, so this retries until the work has finished.
async fn exclusively<F: Future<Output = ()>>(mutex: &Mutex, work: impl Fn(FencingToken) -> F) {
    loop {
        match mutex.acquire().await {
            Ok(guard) => match guard.while_held(work(guard.fencing_token())).await {
                Ok(()) => return, // dropping the guard releases the mutex
                Err(lost) => eprintln!("{lost}"),
            },
            Err(error) => eprintln!("{error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Stands for your work.
trait Shop {
    async fn import(&self, token: FencingToken);
    async fn export(&self, token: FencingToken);
}

/// Counts the runs, and panics if two of them overlap.
#[derive(Default)]
struct Catalog {
    run_takes: Duration,
    begun: Cell<u32>,
    imports: Cell<u32>,
    exports: Cell<u32>,
    in_use: tokio::sync::Mutex<()>,
}

impl Catalog {
    async fn work(&self, finished: &Cell<u32>) {
        let _alone = self.in_use.try_lock().expect("one run at a time");
        self.begun.set(self.begun.get() + 1);
        sleep(self.run_takes).await;
        finished.set(finished.get() + 1);
    }
}

impl Shop for Catalog {
    async fn import(&self, _: FencingToken) {
        self.work(&self.imports).await;
    }

    async fn export(&self, _: FencingToken) {
        self.work(&self.exports).await;
    }
}

/// Runs both periodic jobs in three processes for `span`.
async fn serve(rig: &Rig, catalog: &Catalog, span: Duration) {
    let clients = [rig.client().await, rig.client().await, rig.client().await];
    let services = clients.iter().map(|it| it.run(Box::pin(run_both(it.session(), catalog))));
    timeout(span, join_all(services)).await.unwrap_err();
}

#[test]
fn guide_shows_the_tested_code() {
    let page = include_str!("../../../../crates/leasehold/src/guide/leader.md");
    let (_, section) = page.split_once("## Two periodic jobs").unwrap();
    assert_is_tested(code_blocks(section, "rust")[0], include_str!("exclusive_jobs.rs"));
}

/// Both are due together every five minutes, and a run outlasts the default `max_wait`.
#[test]
fn both_keep_their_ticks_and_never_overlap() {
    play(async |rig| {
        let catalog = Catalog { run_takes: 20 * SECOND, ..Catalog::default() };
        after_the_hour(rig, 50 * SECOND).await;
        serve(rig, &catalog, 15 * MINUTE).await;
        assert_eq!((catalog.imports.get(), catalog.exports.get()), (15, 3));
        assert_eq!(catalog.begun.get(), 18);
    });
}

/// The import outlasts the default `hold_at_most`.
#[test]
fn export_waits_for_a_long_import() {
    play(async |rig| {
        let catalog = Catalog { run_takes: 11 * MINUTE, ..Catalog::default() };
        after_the_hour(rig, 50 * SECOND).await;
        serve(rig, &catalog, 23 * MINUTE).await;
        assert_eq!((catalog.imports.get(), catalog.exports.get()), (1, 1));
    });
}

#[test]
fn work_starts_again_after_losing_the_mutex() {
    play(async |rig| {
        let catalog = Catalog { run_takes: 20 * SECOND, ..Catalog::default() };
        after_the_hour(rig, 50 * SECOND).await;
        let operator = rig.client().await;
        let mutex = Mutex::new(operator.session(), "shop:catalog").unwrap();
        tokio::join!(serve(rig, &catalog, MINUTE), async {
            sleep(12 * SECOND).await;
            assert_eq!(mutex.force_release(|_| true).await.unwrap().len(), 1);
        });
        assert_eq!((catalog.begun.get(), catalog.imports.get()), (2, 1));
    });
}
