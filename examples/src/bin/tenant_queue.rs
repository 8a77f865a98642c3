//! Tenants that share one job queue: each conversation stays in order, each tenant runs at most two jobs at a time, and a busy
//! tenant delays nobody else.
//!
//! A handler that waited for a tenant's permit would occupy a slot, and one tenant could fill all of them. So the limit is in the
//! keys instead: a tenant has two *lanes*, and a conversation always uses the same one. Jobs that wait for their lane use no slot.
//!
//! The price is that a failing job holds up its whole lane. To change `LANES`, stop pushing and let the queue run empty first.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["queue"] }
//! sha1_smol = "1"
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! ```sh
//! export REDIS_URL=redis://127.0.0.1/
//! cargo run -- submit acme chat-7 message-1    # tenant, conversation, and the job's id
//! cargo run -- work
//! ```

use std::time::Duration;

use leasehold::queue::{Delivery, Failure};
use leasehold::{JobQueue, Session};
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error>;

/// How many jobs of one tenant run at a time, in all processes together.
const LANES: u8 = 2;

/// For each process. Together, they need `LANES` for each tenant that is busy.
const SLOTS: usize = 16;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let session = Session::builder(url)?.connect_lazy()?;
    let queue = JobQueue::new(&session, "turns")?.on_error(|error| eprintln!("{error}"));
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [command, tenant, conversation, id] if command == "submit" => {
            // An id counts for a whole lane, so it has to be unique among the tenant's conversations.
            println!("{:?}", queue.push_once(&lane(tenant, conversation), id, conversation).await?);
            Ok(())
        }
        [command] if command == "work" => work(&session, &queue).await,
        _ => Err("usage: submit TENANT CONVERSATION ID, or work".into()),
    }
}

/// All producers have to agree on the hash. That of the standard library may change with the compiler.
fn lane(tenant: &str, conversation: &str) -> String {
    let hash = sha1_smol::Sha1::from(conversation).digest().bytes();
    format!("{tenant}/{}", hash[0] % LANES)
}

async fn work(session: &Session, queue: &JobQueue) -> Result<(), Error> {
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    tokio::select! {
        ended = queue.work(SLOTS, answer) => ended?,
        _ = terminated.recv() => {}
        _ = interrupted.recv() => {}
    }
    Ok(session.drain(Duration::from_secs(25)).await?)
}

/// Stands for your work.
async fn answer(job: Delivery) -> Result<(), Failure> {
    let (lane, id) = (job.key().escape_debug(), job.id().escape_debug());
    println!("started {lane} {id}");
    tokio::time::sleep(Duration::from_millis(200)).await;
    println!("finished {lane} {id}");
    Ok(())
}
