//! Several processes call an HTTP server that allows only a few concurrent calls.
//! `scripts/with-redis cargo run -p leasehold-examples --bin api_limit`
//!
//! Four processes with four tasks each call as fast as they can.
//! 1. Without permits, the server refuses most of the calls.
//! 2. Then each call needs a permit of a semaphore that all processes share. No call is refused, and the server is
//!    fully used.
//! 3. One process is killed while it holds permits. Fewer calls run until the lease of these permits ends.
//! 4. The server allows more calls. `set_limit` raises the semaphore's limit for all processes at once.
//!
//! Copy from `caller.rs`. The exit status is 0 if everything went as described. With `--too-many`, the semaphore has
//! more permits than the server allows calls, so calls are refused and the exit status is 1.
//!
//! A semaphore limits how many calls run at the same time, not how many there are per second.

mod api;
mod caller;
mod fleet;
mod verdict;

use std::process::ExitCode;
use std::time::Duration;

use leasehold::{ConfigError, LockOptions, Semaphore, Session};
use leasehold_examples::program::{self, exit, until_interrupted, with_session};
use leasehold_examples::{Failure, crew};

use crate::api::Api;
use crate::fleet::Fleet;

const USAGE: &str = "usage: api_limit [--too-many]";
const CALLER: &str = "caller";
/// How many concurrent calls the server allows at first.
const LIMIT: u32 = 4;
/// How many concurrent calls the server allows in the last phase.
const RAISED: u32 = 8;
/// How long the permits of a killed process stay in use. A service should keep the default of 30 s.
const LEASE: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let words: Vec<_> = arguments.iter().map(String::as_str).collect();
    let result = match words.as_slice() {
        // The program starts itself again for each calling process.
        [CALLER, label, address] => caller::run(label, address).await,
        [] => api_limit(LIMIT).await,
        ["--too-many"] => api_limit(LIMIT + 2).await,
        _ => Err(USAGE.into()),
    };
    exit("api_limit", result)
}

async fn api_limit(permits: u32) -> Result<(), Failure> {
    with_session(program::session_builder()?, async |session| {
        let api = Api::start(LIMIT).await?;
        println!(
            "a server at {} takes {} ms for a call and refuses more than {LIMIT} concurrent calls",
            api.address(),
            api::WORK.as_millis()
        );
        let semaphore = semaphore(session, "operator")?;
        // A limit that is set wins over `LIMIT`, and over one that an earlier run has set.
        semaphore.set_limit(permits).await?;
        let report = crew::with_crew(async |crew| {
            let fleet = Fleet::start(crew, &api, &semaphore)?;
            until_interrupted(fleet.run()).await
        })
        .await?;
        println!("\n{report}\n");
        program::verdict(&verdict::faults(&report))?;
        println!("With permits, no call was refused, and the server was fully used.");
        Ok(())
    })
    .await
}

/// The semaphore that all processes share.
fn semaphore(session: &Session, label: &str) -> Result<Semaphore, ConfigError> {
    let options =
        LockOptions::default().lease(LEASE).max_wait(Duration::from_secs(30)).label(label);
    Ok(Semaphore::with_options(session, "api-calls", LIMIT, options)?.with_lowest_limit())
}
