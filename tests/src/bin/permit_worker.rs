//! A process that runs jobs under a semaphore, and lets the lowest number of the live processes apply.
//!
//! `permit_worker URL NUMBER:NAME LEASE_MS`. It prints `ready`, and then answers each line of its input:
//!
//! - `submit JOB`: no answer. The job waits for a permit, and holds it
//! - `holds JOB`: `true` or `false`
//! - `finish JOB`: `ok`, once the job has had its permit and has released it

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold::{LockOptions, Semaphore};
use leasehold_tests::scene::session;
use tokio::io::{AsyncBufReadExt, BufReader};

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let mut next = || arguments.next().expect("URL NUMBER:NAME LEASE_MS");
    let (url, name, lease_ms) = (next(), next(), next());
    let lease = Duration::from_millis(lease_ms.parse().expect("a number"));
    let (number, name) = name.split_once(':').expect("NUMBER:NAME");
    let (session, number) = (session(&url).await, number.parse().expect("a number"));
    println!("ready");

    let (mut jobs, mut lines) = (BTreeMap::new(), BufReader::new(tokio::io::stdin()).lines());
    while let Some(line) = lines.next_line().await.expect("text") {
        match line.split_once(' ').expect("VERB JOB") {
            ("submit", job) => {
                let options = LockOptions::default().lease(lease).wait_forever().label(job);
                let semaphore = Semaphore::with_options(&session, name, number, options);
                let semaphore = semaphore.expect("legal options");
                jobs.insert(job.to_owned(), tokio::spawn(semaphore.acquire()));
            }
            ("holds", job) => println!("{}", jobs[job].is_finished()),
            (_, job) => {
                let permit = jobs.remove(job).expect("a job").await.expect("no panic");
                permit.expect("a permit").release().await.expect("still held");
                println!("ok");
            }
        }
    }
}
