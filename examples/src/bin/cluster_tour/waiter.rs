//! The second process. It waits for each lock.

use std::time::Duration;

use leasehold::Session;
use leasehold_examples::Failure;
use leasehold_examples::program::{Instructions, with_session};
use tokio::task::JoinSet;

use crate::objects::{self, Held, Object, Role};

/// Runs the process. Its parent sends these commands:
/// - the name of an [`Object`]: acquire that lock, or wait for the latch
/// - `release`
///
/// The process answers with these lines:
/// - `ready`: its session is open
/// - `held PUSHED TOKEN…`: it has the lock with these fencing tokens. PUSHED counts the locks that were granted by a
///   message since the process started.
/// - `opened`: the latch is open
/// - `released`
pub(crate) async fn run(nodes: &[&str]) -> Result<(), Failure> {
    with_session(Session::cluster_builder(nodes)?, async |session| {
        let (mut instructions, mut tasks) = (Instructions::new()?, JoinSet::new());
        let mut held = None;
        println!("ready");
        loop {
            tokio::select! {
                line = instructions.next() => match line?.as_deref() {
                    Some("release") => {
                        let held: Held = held.take().ok_or("there is no lock to release")?;
                        held.release().await?;
                        println!("released");
                    }
                    Some(name) => {
                        tasks.spawn(wait_for(session.clone(), name.parse()?));
                    }
                    None => return Ok(()),
                },
                Some(done) = tasks.join_next() => {
                    held = done??;
                    report(session, held.as_ref());
                }
            }
        }
    })
    .await
}

/// Waits for an object. Returns the acquired lock, or `None` for the latch.
async fn wait_for(session: Session, object: Object) -> Result<Option<Held>, Failure> {
    if object == Object::Latch {
        objects::latch(&session)?.wait_within(Duration::from_secs(20)).await?;
        return Ok(None);
    }
    Ok(Some(object.acquire(&session, Role::Waiter).await?))
}

fn report(session: &Session, held: Option<&Held>) {
    let Some(held) = held else { return println!("opened") };
    let tokens: Vec<_> = held.tokens().iter().map(u64::to_string).collect();
    println!("held {} {}", session.statistics().pushed_grants, tokens.join(" "));
}
