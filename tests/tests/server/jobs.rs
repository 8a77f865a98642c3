//! Jobs in several processes, whose clocks differ, or which are replaced.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::FutureExt;
use futures_util::future::select_all;
use leasehold::{AcquireError, Job, Mutex, Schedule, Session};
use leasehold_tests::scene::{TIMEOUT, session};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{Server, Worker, eventually};
use tokio::join;

/// Runs the job in three processes for some ticks. Returns how often each tick was run.
async fn runs(server: &Server, folder: &Path, how: &str) -> BTreeMap<u64, usize> {
    const TICKS: usize = 4;
    let file = folder.join(how);
    let count = || {
        let mut runs = BTreeMap::new();
        for line in std::fs::read_to_string(&file).unwrap_or_default().lines() {
            *runs.entry(line.parse().expect("a tick")).or_default() += 1;
        }
        runs
    };
    let mut workers = Vec::new();
    for shift_s in [-1, 0, 1] {
        let name = format!("{how}{shift_s}");
        let program = env!("CARGO_BIN_EXE_job_worker");
        let program = Worker::with_wall_clock(program, folder, &name, shift_s);
        let job = format!("{how}:{}", file.display());
        workers.push(Worker::start(program, &server.url(), &job, 10 * SECOND).await);
    }
    // At the first tick, not all of them may have been there. The last one may not be over.
    let present = count().len();
    eventually(30 * SECOND, "some ticks", async || count().len() >= present + TICKS + 2).await;
    drop(workers);
    count().into_iter().skip(present + 1).take(TICKS).collect()
}

/// A plain lock lets a tick run more than once, which shows that the count proves something.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "LD_PRELOAD needs Linux")]
async fn each_tick_is_run_once_by_all_processes_together() {
    let (server, folder) = (Server::start(), tempfile::tempdir().expect("a folder"));
    let (job, lock) =
        join!(runs(&server, folder.path(), "job"), runs(&server, folder.path(), "lock"));
    assert!(job.values().all(|runs| *runs == 1), "{job:?}");
    assert!(lock.values().any(|runs| *runs > 1), "{lock:?}");
}

/// Each process is stopped while it runs a tick, or just when it completes one. A busy machine can stretch a run over several
/// ticks, which then get one run together. So only `simulated::jobs::deployments` checks that no tick is skipped.
#[tokio::test]
async fn deployment_completes_each_begun_tick_once() {
    let (server, folder) = (Server::start(), tempfile::tempdir().expect("a folder"));
    let file = folder.path().join("ticks");
    let start = async || {
        let (program, job) =
            (env!("CARGO_BIN_EXE_job_worker"), format!("service:{}", file.display()));
        let mut worker = Worker::start(program, &server.url(), &job, 30 * SECOND).await;
        assert_eq!(worker.receive().await, "serving");
        worker
    };
    let read = |file: &Path| -> Vec<u64> {
        let lines = std::fs::read_to_string(file).unwrap_or_default();
        lines.lines().map(|line| line.parse().expect("a tick")).collect()
    };
    let mut workers = vec![start().await, start().await, start().await];
    for after in [0, 100, 199, 200, 201, 202] {
        let runner = loop {
            let (said, runner, _) =
                select_all(workers.iter_mut().map(|it| Box::pin(it.receive()))).await;
            if said == "first" {
                break runner;
            }
        };
        tokio::time::sleep(after * MS).await;
        assert!(workers.swap_remove(runner).terminate().success());
        workers.push(start().await);
    }
    let mut begun = read(&file.with_extension("begun"));
    begun.dedup();
    eventually(30 * SECOND, "a later tick", async || read(&file).last() > begun.last()).await;
    let completed = read(&file);
    assert!(begun.len() >= 6 && completed.starts_with(&begun), "{begun:?}, {completed:?}");
    assert!(completed.windows(2).all(|pair| pair[0] < pair[1]), "{completed:?}");
}

/// Only real threads let a shutdown begin within one step of the work.
#[tokio::test]
async fn run_that_the_shutdown_has_refused_is_repeated() {
    let server = Server::start();
    let job = |session: &Session| Job::new(session, "job", Schedule::every(SECOND)).unwrap();
    let old = session(&server.url()).await;
    let inner = Mutex::new(&old, "inner").unwrap();
    let is_refused =
        || matches!(inner.try_acquire().now_or_never(), Some(Err(AcquireError::Closed { .. })));
    let work = async |_| {
        assert!(old.shutdown(30 * SECOND).now_or_never().is_none());
        while !is_refused() {
            std::thread::sleep(MS);
        }
    };
    job(&old).run(work).await.unwrap_err();

    let (job, (ticks, mut seen)) =
        (job(&session(&server.url()).await), tokio::sync::mpsc::unbounded_channel());
    tokio::select! {
        closed = job.run(async |tick| ticks.send(tick).unwrap()) => panic!("{closed:?}"),
        first = seen.recv() => assert!(first.unwrap().is_repeat()),
    }
}

#[test]
fn jobs_of_a_resting_runtime_delay_no_others() {
    let server = Server::start();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (resting, other) = (runtime(), runtime());
    let session = other.block_on(session(&server.url()));
    let job = |name: u32| Job::new(&session, name.to_string(), Schedule::every(SECOND)).unwrap();
    let jobs = Vec::from_iter((1..300).map(job));
    let mut begun = Vec::from_iter(jobs.iter().map(|job| Box::pin(job.run(async |_| ()))));
    let begin = async { assert!(begun.iter_mut().all(|it| it.now_or_never().is_none())) };
    resting.block_on(tokio::task::unconstrained(begin));

    let (healthy, has_run) = (job(0), tokio::sync::Notify::new());
    other.block_on(async {
        tokio::select! {
            ended = healthy.run(async |_| has_run.notify_one()) => panic!("{ended:?}"),
            ran = tokio::time::timeout(TIMEOUT, has_run.notified()) => ran.unwrap(),
        }
    });
}
