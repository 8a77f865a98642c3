//! A process whose role, job and queue are refused, and which then loses many locks.
//!
//! `unheard_worker none|callbacks URL`

use std::error::Error;
use std::future::pending;

use futures_util::future::{join_all, try_join_all};
use leasehold::{LockOptions, Session, redis};
use leasehold_leader::{Job, Role, Schedule};
use leasehold_queue::JobQueue;
use leasehold_tests::scene::mutex;
use leasehold_tests::units::{MS, SECOND};
use tokio::time::timeout;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let [_, listener, url] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("wrong arguments".into());
    };
    let listens = listener == "callbacks";
    let builder = Session::builder(url)?;
    let session = if listens { builder.on_event(|_| ()) } else { builder }.connect().await?;
    let mut role = Role::new(&session, "role")?;
    let mut job = Job::new(&session, "job", Schedule::every(SECOND))?;
    let mut queue = JobQueue::new(&session, "queue")?;
    if listens {
        (role, job, queue) = (role.on_error(|_| ()), job.on_error(|_| ()), queue.on_error(|_| ()));
    }
    let mut admin = redis::Client::open(&**url)?.get_multiplexed_async_connection().await?;
    let mut run =
        async |words: &[&str]| redis::cmd(words[0]).arg(&words[1..]).exec_async(&mut admin).await;
    run(&["ACL", "SETUSER", "default", "-evalsha", "-eval"]).await?;
    let refused = async {
        tokio::join!(
            role.run(async |_| pending::<()>().await),
            job.run(async |_| ()),
            queue.work(1, async |_| Ok(()))
        )
    };
    drop(timeout(1_200 * MS, refused).await);
    run(&["ACL", "SETUSER", "default", "+@all"]).await?;
    let options = LockOptions::default().lease(3 * SECOND);
    let guards = try_join_all(
        (0..100).map(|it| mutex(&session, &it.to_string(), options.clone()).acquire()),
    )
    .await?;
    run(&["FLUSHALL"]).await?;
    join_all(guards.iter().map(leasehold::MutexGuard::lost)).await;
    Ok(session.shutdown(SECOND).await?)
}
