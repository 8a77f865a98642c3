//! Stores every kind of record in a real Redis, and prints a dump of it. `scripts/write-dump` builds this program against
//! the last release and runs it, and the suite `dumps` tests the result.
//!
//! The argument is a folder for the servers, which contains the clock shim as `clock.so`. The program releases nothing, so
//! the dump shows a fleet at work.

mod capture;
mod jobs;
mod latches;
mod limits;
mod locks;
#[path = "../client/lowest_limit.rs"]
mod lowest_limit;
mod quarantine;
mod queues;
mod servers;
mod writer;

use std::time::Duration;

use crate::servers::Servers;
use crate::writer::Writer;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// The beginning of 2100, when the ticks come. A test can only move the clock of a `TestServer` forward, so the time of a
/// dump has to be in the future.
const MIDNIGHT: Duration = Duration::from_secs(4_102_444_800);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [folder] => write_dump(folder).await,
        ["crash", url] => queues::crash(url).await,
        _ => Err("usage: dump FOLDER".into()),
    }
}

/// Tombstones last only a minute, so the slow steps come first.
async fn write_dump(folder: &str) -> Result {
    let mut servers = Servers::start(folder.as_ref(), MIDNIGHT - MINUTE).await?;
    quarantine::write(&mut servers).await?;
    let mut writer = Writer::connect(&servers).await?;
    jobs::write(&mut writer, &servers).await?;
    queues::write(&writer).await?;
    latches::write(&writer).await?;
    limits::write(&writer).await?;
    locks::write(&mut writer).await?;
    capture::print(&writer).await
}
