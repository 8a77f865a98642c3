//! A process that uses locks as its standard input says. The suite `upgrade` builds it against the working tree
//! and against the last release, so it may only use what both have.
//!
//! Its arguments are the URL, the name of all its locks (`NAME` or `GROUP/NAME`), and their lease in milliseconds. A
//! quorum lock needs three URLs, separated by commas. It prints `ready`, and then one line for each command. An error is `error: TEXT`.
//!
//! | Command | Answer |
//! |---|---|
//! | `acquire KIND [OWNER]`, `try KIND`, `adopt KIND OWNER`, `downgrade`, `upgrade` | `held TOKEN OWNER`, or `busy` |
//! | `release`, `extend`, `detach` | `ok`; these apply to the newest hold |
//! | `cool` | `ok`, after it has released a mutex, a write lock and all permits that stay closed for an hour |
//! | `lost` | the reason, once the newest hold is lost |
//! | `holders KIND`, `waiters KIND` | their process ids |
//! | `force KIND`, `cancel` | how many holds or waiters of the fair lock it has ended |
//! | `contend KIND FILE` | `ok`, after many tasks have written their tokens into the file under the lock |
//! | `set-limit N`, `usage` | `ok`; `USED of LIMIT` |
//! | `arm N`, `count-down ID`, `count`, `wait`, `reset` | the result of this method of the latch |
//! | `lead`, `job` | `ok`; the process goes on trying in the background |
//! | `work` | `TOKEN` once it leads, or `TOKEN TIME first` (or `repeat`) once a tick begins |
//! | `finish`, `stopped` | `ok`, once it has let that work end, or once the work was cancelled |
//! | `leader` | the process id of the leader |
//! | `quarantine SERVERS` | `ok`; from now on, the locks use a session with a quarantine of an hour |
//! | `quarantine-left` | the minutes until the quarantine ends, rounded up |
//! | `lowest N` | `ok`; from now on, the semaphore has this number, and follows the lowest one |
//! | `reset-limit` | `ok` |
//! | `last-run` | `TICK ATTEMPTS OUTCOME BEGAN ENDED` of the job, or `none` |
//! | `catch-up` | `ok`; a later `job` also runs a tick of the last hour that nobody was there for |
//! | `pause MINUTES`, `resume` | `ok` |
//! | `pause-left` | the minutes until the semaphore's pause ends, rounded up |
//!
//! `queue.rs` lists the commands of the job queue.

mod locks;
mod lowest_limit;
mod queue;
mod settings;
mod work;

use std::time::Duration;

use leasehold::{Latch, LatchOptions, LockOptions, Name, Session, SessionBuilder};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::locks::Locks;
use crate::work::Work;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [urls, name, lease] = &arguments[..] else {
        return Err("usage: client URLS NAME LEASE_MS".into());
    };
    let mut sessions = Vec::new();
    for url in urls.split(',') {
        sessions.push(connect(url, name.contains("forgetful")).await?);
    }
    let lease = Duration::from_millis(lease.parse()?);
    let options = LockOptions::default().lease(lease).hold_at_most(24 * HOUR).wait_forever();
    let session = sessions[0].clone();
    let name =
        &name.split_once('/').map_or(name.as_str().into(), |(it, name)| Name::in_group(it, name));
    let latch =
        Latch::with_options(&session, name.clone(), LatchOptions::default().wait_forever())?;
    let mut work = Work::new(&session, name, &options.clone().hold_forever())?;
    let mut locks = Locks::new(sessions, name, options.clone())?;
    let settings = settings::Commands { url: urls, session: &session, name, options: &options };

    println!("ready");
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let words: Vec<_> = line.split(' ').collect();
        let answer = match words[0] {
            "arm" | "count-down" | "count" | "wait" | "reset" => use_latch(&latch, &words).await,
            "lead" | "job" | "work" | "finish" | "stopped" | "leader" => work.run(words[0]).await,
            "quarantine" | "quarantine-left" | "lowest" | "reset-limit" | "last-run"
            | "catch-up" => settings.run(&words, &mut locks, &mut work.job).await,
            "queue" => queue::run(&session, &arguments[1], &words[1..]).await,
            _ => locks.run(&words).await,
        };
        println!("{}", answer.unwrap_or_else(|error| format!("error: {error}")));
    }
    Ok(())
}

/// All limits are long, so that nothing depends on the speed of the machine, and tests can move the server's clock.
fn builder(url: &str) -> Result<SessionBuilder> {
    let builder = Session::builder(url)?.prefix("app:");
    let builder = builder.connect_timeout(MINUTE).response_timeout(MINUTE);
    Ok(builder.grant_lease(HOUR).waiter_deadline(HOUR))
}

/// `forgets`: the session keeps no fencing tokens.
async fn connect(url: &str, forgets: bool) -> Result<Session> {
    let builder = builder(url)?;
    let builder = if forgets { builder.fence_memory(Duration::ZERO) } else { builder };
    Ok(builder.connect().await?)
}

async fn use_latch(latch: &Latch, words: &[&str]) -> Result<String> {
    Ok(match words {
        ["arm", count] => latch.arm(count.parse()?).await?.to_string(),
        ["count-down", id] => latch.count_down_as(id).await?.to_string(),
        ["count"] => latch.count().await?.to_string(),
        ["wait"] => latch.wait().await.map(|()| "open")?.to_owned(),
        ["reset"] => latch.reset().await?.to_string(),
        _ => return Err("wrong arguments".into()),
    })
}
