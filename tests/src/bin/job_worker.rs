//! A process that has a job to do every two seconds. It writes a line to a file for each run.
//!
//! `job_worker URL HOW:FILE LEASE_MS`, and `HOW` is:
//!
//! - `job`: a [`Job`]
//! - `lock`: what a plain lock can do. Every two seconds by its own clock, the process does the job if the lock is
//!   free.
//! - `service`: a [`Job`] that is due every second, and takes 200 ms. The process ends at SIGTERM, as in the guide.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, SystemTime};

use leasehold::{LockOptions, Mutex, Session};
use leasehold_leader::{Job, Schedule, Tick};
use leasehold_tests::scene::session;
use tokio::signal::unix::{SignalKind, signal};

const PERIOD: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let mut next = || arguments.next().expect("URL HOW:FILE LEASE_MS");
    let (url, name, lease_ms) = (next(), next(), next());
    let lease = Duration::from_millis(lease_ms.parse().expect("a number"));
    let options = LockOptions::default().lease(lease);
    let (how, file) = name.split_once(':').expect("HOW:FILE");
    let (session, file) = (session(&url).await, Path::new(file));
    println!("ready");
    match how {
        "job" => {
            let schedule = Schedule::every(PERIOD);
            let job = Job::with_options(&session, how, schedule, options).expect("legal options");
            job.run(async |tick| run(file, tick.time())).await.expect("an open session");
        }
        "service" => serve(&session, options, file).await,
        _ => run_with_a_lock(&session, options, file).await,
    }
}

/// It writes the ticks that it completes to the file, and those that it begins to one with the extension `begun`.
async fn serve(session: &Session, options: LockOptions, file: &Path) {
    let schedule = Schedule::every(Duration::from_secs(1));
    let job = Job::with_options(session, "service", schedule, options).expect("legal options");
    let mut terminated = signal(SignalKind::terminate()).expect("a signal");
    let work = async |tick: Tick| {
        run(&file.with_extension("begun"), tick.time());
        println!("{}", if tick.is_repeat() { "repeat" } else { "first" });
        tokio::time::sleep(Duration::from_millis(200)).await;
        run(file, tick.time());
    };
    println!("serving");
    tokio::select! {
        ended = job.run(work) => ended.expect("an open session"),
        _ = terminated.recv() => {}
    }
    session.shutdown(Duration::from_secs(10)).await.expect("a clean end");
}

async fn run_with_a_lock(session: &Session, options: LockOptions, file: &Path) {
    let mutex = Mutex::with_options(session, "lock", options).expect("legal options");
    loop {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("a clock after 1970");
        let tick =
            PERIOD * u32::try_from(now.as_secs() / PERIOD.as_secs() + 1).expect("before 2242");
        tokio::time::sleep(tick - now).await;
        if let Some(guard) = mutex.try_acquire().await.expect("a server") {
            run(file, SystemTime::UNIX_EPOCH + tick);
            guard.release().await.expect("still held");
        }
    }
}

fn run(file: &Path, tick: SystemTime) {
    let tick = tick.duration_since(SystemTime::UNIX_EPOCH).expect("a time after 1970").as_secs();
    let file = std::fs::File::options().append(true).create(true).open(file);
    // One write, so that lines of several processes do not mix.
    file.expect("the test's folder").write_all(format!("{tick}\n").as_bytes()).expect("a disk");
}
