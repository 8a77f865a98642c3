//! `guide PAGE FILE SECONDS` runs a program on a page of the guide. Its work goes on for as long as `FILE` exists.
//! `SECONDS` replaces the time that its tests depend on: the drain's deadline, the lease or `max_wait`.
//! The webhook sender takes its receiver's URL in place of `FILE`.
//!
//! `programs/guide.rs` checks that each module is the text of its page, apart from the stand-ins that it lists.

mod cancel_safety;
mod errors;
mod job_queues;
mod leader;
mod leases;
mod limits;
mod limits_blocking;
mod readme;

use std::path::Path;
use std::time::Duration;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    match argument(1).as_str() {
        "cancel_safety" => cancel_safety::start(),
        "errors" => errors::start(),
        "job_queues" => job_queues::start(),
        "leader" => leader::start(),
        "leases" => leases::start(),
        "limits" => limits::start(),
        "limits_blocking" => limits_blocking::start(),
        "readme" => readme::start(),
        page => Err(format!("the page {page} has no program").into()),
    }
}

fn argument(index: usize) -> String {
    std::env::args().nth(index).expect("usage: guide PAGE FILE SECONDS")
}

fn url() -> &'static str {
    std::env::var("REDIS_URL").expect("REDIS_URL").leak()
}

fn seconds() -> u64 {
    argument(3).parse().expect("a number of seconds")
}

fn work() {
    println!("the work begins");
    while Path::new(&argument(2)).exists() {
        std::thread::sleep(Duration::from_millis(5));
    }
    println!("the work ends");
}

async fn cancellable_work() {
    println!("the work begins");
    while Path::new(&argument(2)).exists() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    println!("the work ends");
}
