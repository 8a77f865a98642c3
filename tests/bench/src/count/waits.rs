//! Counts the round trips and node timeouts of an acquire and its release.
//!
//! A round trip or a timeout lasts 150 ms here, which dwarfs all other work. So the count is the total time divided by that.
//!
//! On a busy machine, a long series can count one too many.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use leasehold::{QuorumLock, QuorumOptions};

use super::coordination::lock_all;
use super::steps::open_session;
use crate::build::Build;
use crate::server::{Server, connect};
use crate::table::Table;
use crate::{Result, rounds};

pub const SECTION: &str = "What an acquire and its release wait for";
pub const NEW_QUORUM_LOCK: &str = "round trips of a new quorum lock";
pub const FROZEN: &str = "node timeouts of the same, beside a frozen server";
const ONE_BUSY: &str = "round trips of a multi-lock, 1 of 64 members busy";
pub const ROWS: [&str; 3] = [NEW_QUORUM_LOCK, FROZEN, ONE_BUSY];

const UNIT: Duration = Duration::from_millis(150);

pub async fn measure(table: &mut Table, row: &str) -> Result<()> {
    for build in [Build::Tree, Build::LastRelease] {
        let counts = rounds::outputs(vec![build.command(&["waits"])?], &row).await?;
        table.add([SECTION, row, build.name()], counts[0]);
    }
    Ok(())
}

/// Reads the name of a row, and prints its count.
pub async fn put_load() -> Result<()> {
    let row: String = serde_json::from_reader(std::io::stdin())?;
    let servers = [Server::start(&[]).await, Server::start(&[]).await, Server::start(&[]).await];
    let urls = servers.each_ref().map(|it| if row == FROZEN { it.url() } else { it.behind(UNIT) });
    let sessions = join_all(urls.iter().map(|url| open_session(url))).await;
    let use_new_lock = async |timeout| {
        let options = QuorumOptions::default().node_timeout(timeout);
        let lock = QuorumLock::with_options(&sessions, "order", options).expect("a valid lock");
        lock.acquire().await.expect("a lock").release().await.expect("it is still held");
    };
    let count = match &*row {
        NEW_QUORUM_LOCK => median(9, async || use_new_lock(10 * UNIT).await).await,
        FROZEN => {
            use_new_lock(UNIT).await;
            redis::cmd("CLIENT")
                .arg(("PAUSE", 60_000))
                .exec_async(&mut connect(&urls[2]).await)
                .await?;
            median(9, async || use_new_lock(UNIT).await).await
        }
        _ => {
            let rival = open_session(&urls[0]).await;
            // The rival's acquire takes one round trip.
            median(3, async || lock_all(&sessions[0], 64, Some(&rival)).await).await - 1.0
        }
    };
    println!("{count}");
    Ok(())
}

async fn median(runs: usize, operation: impl AsyncFn()) -> f64 {
    let mut times = Vec::new();
    for _ in 0..runs {
        let began = Instant::now();
        operation().await;
        times.push(began.elapsed());
    }
    times.sort();
    times[runs / 2].div_duration_f64(UNIT).floor()
}
