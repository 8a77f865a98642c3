//! Roles and periodic jobs. The jobs are daily, and their tick has come a few seconds before the dump.

use std::future::pending;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold::leader::{Outcome, Run};
use leasehold::{Job, Latch, Mutex, Role, Schedule, Tick};
use leasehold_tests::eventually;
use leasehold_tests::units::HOUR;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

use crate::dump::Dump;
use crate::inventory::checks;
use crate::kinds::{HOLDER, Kind, Lock};
use crate::restored::{PATIENCE, Restored};

const DAY: Duration = Duration::from_secs(24 * 3600);

checks! {
    leader_keeps_its_role_until_it_is_deposed: "9957db0".., ["mutex:{role} :token"];
    done_tick_is_not_repeated: "9957db0".., ["latch:{done@*} :ids", "mutex:{done}:token"];
    unfinished_tick_is_repeated: "9957db0".., ["latch:{begun@*} :ids", "mutex:{begun} :token"];
    open_latch_overrules_an_unfinished_record: "d29e679".., ["job:{begun}", "latch:{begun@*} :ids"];
    records_show_the_last_run: "d29e679".., [
        "job:{begun}",
        "job:{done}",
        "job:{panicked}",
        "job:{timed-out}",
        "job:{abandoned}",
    ];
    failed_ticks_are_not_repeated: "d29e679".., [
        "latch:{panicked@*} :ids",
        "latch:{timed-out@*} :ids",
        "latch:{abandoned@*} :ids",
        "mutex:{panicked}:token",
        "mutex:{timed-out}:token",
        "mutex:{abandoned}:token",
        "mutex:{abandoned}:gone",
    ];
    due_tick_is_run: "d29e679".., ["job:{due}", "mutex:{due} :queue :timeout :token"];
    missed_tick_is_caught_up: "d29e679".., ["job:{missed}", "mutex:{missed}:token"];
}

async fn leader_keeps_its_role_until_it_is_deposed(dump: &Dump) {
    let restored = Restored::with_slow_clock(dump).await;
    let role = Role::new(&restored.session, "role").expect("a name");
    assert_eq!(role.leader().await.expect("a reply").expect("a leader").label, HOLDER);
    let term = tokio::spawn(async move { role.run(async |term| term.fencing_token().get()).await });
    let mutex = Lock::new(&restored.session, Kind::Mutex, "role");
    eventually(PATIENCE, "the candidate waits", async || mutex.waiters().await.len() == 1).await;
    mutex.force_release().await;
    let token =
        timeout(PATIENCE, term).await.expect("a term").expect("no panic").expect("a session");
    assert!(Some(token) > dump.token("role"));
}

/// 9957db0 has no record, so only the latch shows the run.
async fn done_tick_is_not_repeated(dump: &Dump) {
    let restored = Restored::from(dump).await;
    assert_no_run(&restored, "done").await;
    let run = last_run(&restored, "done").await;
    assert_eq!((run.tick, run.attempts, run.outcome), (midnight(dump), 1, Outcome::Completed));
}

async fn unfinished_tick_is_repeated(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let ended = Lock::new(&restored.session, Kind::Mutex, "begun").force_release().await;
    assert_eq!(ended.len(), 1);
    let tick = first_tick(job(&restored, "begun")).await;
    assert_eq!((tick.time(), tick.is_repeat()), (midnight(dump), true));
    assert!(Some(tick.fencing_token().get()) > dump.token("begun"));
    assert_eq!(last_run(&restored, "begun").await.attempts, 2);
}

/// The test completes the tick as 9957db0 did, which knew only the latch.
async fn open_latch_overrules_an_unfinished_record(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let tick = midnight(dump).duration_since(UNIX_EPOCH).expect("a time").as_millis();
    let latch = Latch::new(&restored.session, format!("begun@{tick}")).expect("a name");
    assert_eq!(latch.count_down_as("done").await.expect("a latch"), 0);
    Lock::new(&restored.session, Kind::Mutex, "begun").force_release().await;
    assert_no_run(&restored, "begun").await;
    assert_eq!(last_run(&restored, "begun").await.outcome, Outcome::Completed);
}

async fn records_show_the_last_run(dump: &Dump) {
    let restored = Restored::from(dump).await;
    // The latches have expired by then.
    restored.server.advance(2 * DAY);
    for (name, attempts, outcome, has_ended) in [
        ("begun", 1, Outcome::Unfinished, false),
        ("done", 1, Outcome::Completed, true),
        ("panicked", 1, Outcome::Panicked, true),
        ("timed-out", 1, Outcome::TimedOut, true),
        ("abandoned", 10, Outcome::Abandoned, false),
    ] {
        let run = last_run(&restored, name).await;
        assert_eq!((run.tick, run.attempts, run.outcome), (midnight(dump), attempts, outcome));
        assert_eq!(run.ended.is_some(), has_ended, "{name}");
        let times = [run.tick, run.began, run.ended.unwrap_or(run.began), UNIX_EPOCH + dump.time()];
        assert!(times.is_sorted(), "{name}: {run:?}");
    }
}

async fn failed_ticks_are_not_repeated(dump: &Dump) {
    let restored = Restored::from(dump).await;
    for name in ["panicked", "timed-out", "abandoned"] {
        assert_no_run(&restored, name).await;
    }
}

/// A process has seen the tick come while the mutex was busy. Only the record tells a later process to run it.
async fn due_tick_is_run(dump: &Dump) {
    let restored = Restored::from(dump).await;
    Lock::new(&restored.session, Kind::Mutex, "due").force_release().await;
    let tick = first_tick(job(&restored, "due")).await;
    assert_eq!((tick.time(), tick.is_repeat()), (midnight(dump), false));
}

/// Only the record shows that the job was deployed before the tick.
async fn missed_tick_is_caught_up(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let tick = first_tick(job(&restored, "missed").catch_up(HOUR).expect("a time")).await;
    assert_eq!((tick.time(), tick.is_repeat()), (midnight(dump), false));
}

fn midnight(dump: &Dump) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(dump.time().as_secs() / DAY.as_secs() * DAY.as_secs())
}

fn job(restored: &Restored, name: &str) -> Job {
    Job::new(&restored.session, name, Schedule::every(DAY)).expect("a job").on_error(|_| {})
}

async fn last_run(restored: &Restored, name: &str) -> Run {
    job(restored, name).last_run().await.expect("a reply").expect("a run")
}

/// Starts the job, and returns the tick that it begins. That work never ends.
async fn first_tick(job: Job) -> Tick {
    let (begins, mut begun) = unbounded_channel();
    let work = move |tick| {
        begins.send(tick).ok();
        pending()
    };
    tokio::spawn(async move { job.run(work).await });
    timeout(PATIENCE, begun.recv()).await.expect("a tick").expect("a running job")
}

/// Lets the job take a turn with its mutex. If it began the work, it would keep the mutex.
async fn assert_no_run(restored: &Restored, name: &str) {
    let mutex = Mutex::new(&restored.session, name).expect("a name");
    let gate = mutex.acquire().await.expect("a free lock");
    let job = job(restored, name).catch_up(HOUR).expect("a time");
    tokio::spawn(async move { job.run(|_| pending()).await });
    let waits = async || mutex.queue().await.expect("a reply").length == 1;
    eventually(PATIENCE, "the job waits", waits).await;
    gate.release().await.expect("a hold");
    mutex.acquire_within(PATIENCE).await.expect(name).release().await.expect("a hold");
}
