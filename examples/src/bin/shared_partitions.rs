//! Processes that share 64 partitions evenly, such as the shards of a stream. Each partition has one owner at a time.
//!
//! A `Role` for each partition would give all of them to the first process. Here, each process holds a permit of a semaphore, so
//! its holders are the members. All members compute the same assignment from that list. A mutex for each partition keeps
//! the owners apart while they disagree. The list ends at 128 processes.
//!
//! ```toml
//! [dependencies]
//! futures-util = "0.3"
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["mutex", "semaphore"] }
//! sha1_smol = "1"
//! tokio = { version = "1", features = ["full"] }
//! uuid = { version = "1", features = ["v4"] }
//! ```
//!
//! Run it with `REDIS_URL=redis://127.0.0.1/ cargo run` in several terminals. When a process joins or stops, partitions move
//! within a few seconds. After `kill -9`, they move when its leases have ended. To adapt the example, replace `consume`.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join_all;
use leasehold::{FencingToken, LockOptions, Mutex, Semaphore, Session};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::sleep;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// For each partition, whether it belongs to this process.
type Assignment = [bool; PARTITIONS];

const PARTITIONS: usize = 64;
const MAX_MEMBERS: u32 = 128;
const SECOND: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    Session::run(&url, async |session| {
        let (assign, assigned) = watch::channel([false; PARTITIONS]);
        let owners = try_join_all((0..PARTITIONS).map(|it| own(&session, it, assigned.clone())));
        let membership = async {
            tokio::select! {
                failed = follow_members(&session, &assign) => failed?,
                _ = terminated.recv() => {}
                _ = interrupted.recv() => {}
            }
            // Each consumer saves its position, and then its `own` ends.
            assign.send_replace([false; PARTITIONS]);
            drop(assign);
            Ok(())
        };
        tokio::try_join!(owners, membership).map(drop)
    })
    .await
}

/// Stands for your work. It is dropped if the partition's lock is lost, so pass the token to the store of your position.
async fn consume(partition: usize, token: FencingToken, revoked: impl Future) {
    println!("consuming {partition} under token {token}");
    revoked.await;
    sleep(SECOND / 20).await;
    println!("saved {partition}");
}

/// Stays a member, and publishes this process's partitions. In an outage, the last assignment stays.
async fn follow_members(
    session: &Session,
    assign: &watch::Sender<Assignment>,
) -> Result<(), Error> {
    let me = uuid::Uuid::new_v4().to_string();
    let options = LockOptions::default().lease(LEASE).hold_forever().label(&me);
    let members = Semaphore::with_options(session, "example:members", MAX_MEMBERS, options)?;
    loop {
        let member = members.acquire().await.inspect_err(|error| eprintln!("{error}"));
        sleep(SECOND).await;
        while member.as_ref().is_ok_and(|it| it.is_held()) {
            if let Ok(holders) = members.holders().await {
                let names = Vec::from_iter(holders.iter().map(|it| it.label.as_str()));
                let next = partitions_of(&me, &names);
                assign.send_if_modified(|last| std::mem::replace(last, next) != next);
            }
            sleep(SECOND).await;
        }
    }
}

/// Rendezvous hashing, so a change of the members moves few partitions. The shares differ by one at most.
fn partitions_of(me: &str, members: &[&str]) -> Assignment {
    let mut counts = vec![0; members.len()];
    let share = PARTITIONS / members.len().max(1);
    let mut spare = PARTITIONS - share * members.len();
    std::array::from_fn(|partition| {
        let score =
            |it: &usize| sha1_smol::Sha1::from(format!("{partition} {}", members[*it])).digest();
        let open = (0..members.len()).filter(|it| counts[*it] < share + spare.min(1));
        let Some(owner) = open.max_by_key(score) else { return false };
        counts[owner] += 1;
        spare -= usize::from(counts[owner] > share);
        members[owner] == me
    })
}

/// Consumes a partition whenever it is assigned to this process. Ends when the channel closes.
async fn own(
    session: &Session,
    partition: usize,
    mut assigned: watch::Receiver<Assignment>,
) -> Result<(), Error> {
    let options = LockOptions::default().lease(LEASE).wait_forever().hold_forever();
    let mutex = Mutex::with_options(session, format!("example:partition:{partition}"), options)?;
    while assigned.wait_for(|it| it[partition]).await.is_ok() {
        let mut revoked = pin!(async { drop(assigned.wait_for(|it| !it[partition]).await) });
        let acquired = tokio::select! {
            acquired = mutex.acquire() => acquired,
            () = &mut revoked => continue,
        };
        let work = async {
            let guard = acquired?;
            Ok::<_, Error>(
                guard.while_held(consume(partition, guard.fencing_token(), revoked)).await?,
            )
        };
        if let Err(error) = work.await {
            eprintln!("partition {partition}: {error}");
            sleep(SECOND).await;
        }
    }
    Ok(())
}
