//! A process that holds a lock. Unlike a task, a process can be killed and frozen.
//!
//! `mutex_worker URL NAME LEASE_MS`. With a name such as `Write:a`, it uses another [`Kind`] than a mutex. It reads
//! commands from the standard input, and answers each with one line:
//!
//! - `acquire`: `held TOKEN` or `failed ERROR`
//! - `is_held`: `true` or `false`
//! - `release`: `released`, `lost REASON` or `failed ERROR`
//! - `count FILE ROUNDS`: `counted`, after it has incremented the number in the file ROUNDS times, each time under the
//!   lock
//! - `count FILE ROUNDS unlocked`: the same without the lock
//! - `shutdown`: `down`, after the session has shut down
//! - `exit`: no answer

use std::path::Path;
use std::time::Duration;

use leasehold::{Any, Guard, LockOptions, ReleaseError};
use leasehold_runtime::engine::seen_token;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::session;
use leasehold_tests::session_lock::Lock;
use tokio::io::{AsyncBufReadExt, BufReader};

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let mut next = || arguments.next().expect("URL NAME LEASE_MS");
    let (url, name, lease_ms) = (next(), next(), next());
    let lease = Duration::from_millis(lease_ms.parse().expect("a number"));
    let session = session(&url).await;
    let options =
        LockOptions::default().lease(lease).max_wait(Duration::from_secs(60)).label("worker");
    let (kind, name) = name.split_once(':').unwrap_or(("Mutex", &name));
    let kind = Kind::ALL.iter().find(|it| format!("{it:?}") == kind).expect("a kind");
    let lock = kind.lock(&session, name, options);
    println!("ready");
    let mut guard = None;
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(command)) = commands.next_line().await {
        let answer = match *command.split_whitespace().collect::<Vec<_>>() {
            ["acquire"] => acquire(&lock, &mut guard).await,
            ["is_held"] => guard.as_ref().is_some_and(Guard::is_held).to_string(),
            ["release"] => release(guard.take()).await,
            ["count", file, rounds] => count(Some(&lock), Path::new(file), rounds).await,
            ["count", file, rounds, "unlocked"] => count(None, Path::new(file), rounds).await,
            ["shutdown"] => {
                session.shutdown(Duration::from_secs(5)).await.expect("all releases are confirmed");
                "down".to_owned()
            }
            ["exit"] => std::process::exit(0),
            _ => panic!("unknown command: {command}"),
        };
        println!("{answer}");
    }
}

async fn acquire(lock: &Lock, guard: &mut Option<Guard<Any>>) -> String {
    match lock.acquire().await {
        Ok(acquired) => {
            let token = seen_token(guard.insert(acquired)).map_or(0, |token| token.get());
            format!("held {token}")
        }
        Err(error) => format!("failed {error:?}"),
    }
}

async fn release(guard: Option<Guard<Any>>) -> String {
    match guard.expect("acquire first").release().await {
        Ok(()) => "released".to_owned(),
        Err(ReleaseError::Lost(lost)) => format!("lost {:?}", lost.reason),
        Err(error) => format!("failed {error:?}"),
    }
}

/// Increments the number in the file, with a pause between read and write. Without a lock, increments get lost.
async fn count(lock: Option<&Lock>, file: &Path, rounds: &str) -> String {
    for _ in 0..rounds.parse().expect("a number") {
        let guard = match lock {
            Some(lock) => Some(lock.acquire().await.expect("it is granted")),
            None => None,
        };
        let text = std::fs::read_to_string(file).expect("the counter");
        let count: u32 = text.trim().parse().expect("a number");
        tokio::time::sleep(Duration::from_millis(1)).await;
        // Write a new file and rename it, so that other processes never read an incomplete one.
        let new = file.with_extension(std::process::id().to_string());
        std::fs::write(&new, (count + 1).to_string()).expect("a folder of the test");
        std::fs::rename(&new, file).expect("a folder of the test");
        if let Some(guard) = guard {
            guard.release().await.expect("still held");
        }
    }
    "counted".to_owned()
}
