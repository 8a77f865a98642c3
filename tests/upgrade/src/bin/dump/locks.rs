//! Holds, waiters and tombstones of each kind of lock.

use std::time::Duration;

use leasehold::{
    FairLock, MultiLock, Mutex, Name, QuorumLock, QuorumOptions, RwLock, Semaphore, redis,
};
use tokio::task::JoinSet;

use crate::limits::semaphore;
use crate::writer::{Writer, builder, keep, options, until};
use crate::{HOUR, MINUTE, Result};

/// Queues two waiters with the request that `$request` makes from a session and options. The second waiter polls.
macro_rules! queue_waiters {
    ($writer:expr, $key:expr, |$session:ident, $options:ident| $request:expr) => {
        let waiters = [(1, &$writer.session, "first"), (2, &$writer.polling, "second")];
        for (count, $session, label) in waiters {
            let $options = options(label);
            let request = $request;
            tokio::spawn(async move { request.acquire_within(HOUR).await });
            $writer.until_reply("ZCARD", concat!($key, ":queue"), count).await?;
        }
        until("a waiter is expected", async || {
            let entries: Vec<String> = $writer.query("HVALS", concat!($key, ":timeout")).await?;
            Ok(entries.iter().any(|entry| entry.contains('!')))
        })
        .await?;
    };
}

pub(crate) async fn write(writer: &mut Writer) -> Result {
    busy_locks(writer).await?;
    waiters(writer).await?;
    names(writer).await?;
    released_locks(writer).await?;
    cool_downs(writer).await?;
    exchanges(writer).await?;
    composed_locks(writer).await?;
    passing_locks(writer).await?;
    unstored_token(writer).await?;
    absent_waiters(writer).await?;
    tombstones(writer).await
}

/// Each owner has acquired its lock twice.
async fn busy_locks(writer: &mut Writer) -> Result {
    let session = &writer.session.clone();
    let mutex = Mutex::with_options(session, "mutex", options("holder"))?;
    let guard = mutex.acquire().await?;
    writer.note("mutex", Some(guard.owner()), Some(guard.fencing_token()));
    keep((mutex.by(guard.owner()).acquire().await?, guard));

    let fair = FairLock::with_options(session, "fair", options("holder"))?;
    let guard = fair.acquire().await?;
    writer.note("fair", Some(guard.owner()), Some(guard.fencing_token()));
    keep((fair.by(guard.owner()).acquire().await?, guard));

    let write = RwLock::with_options(session, "write", options("holder"))?.write().clone();
    let guard = write.acquire().await?;
    writer.note("write", Some(guard.owner()), Some(guard.fencing_token()));
    keep((write.by(guard.owner()).acquire().await?, guard));

    let rwlock = RwLock::with_options(session, "read", options("holder"))?;
    rwlock.write().acquire().await?.release().await?;
    let guard = rwlock.read().acquire().await?;
    writer.note("read", Some(guard.owner()), rwlock.last_token(&guard));
    keep((rwlock.read().by(guard.owner()).acquire().await?, guard));

    let permits = semaphore(session, "permits", 3)?;
    let guard = permits.many(2)?.acquire().await?;
    keep(permits.many(1)?.by(guard.owner()).acquire().await?);
    writer.note("permits", Some(guard.owner()), None);
    keep(guard);
    Ok(())
}

async fn waiters(writer: &Writer) -> Result {
    queue_waiters!(writer, "mutex:{mutex}", |session, options| {
        Mutex::with_options(session, "mutex", options)?
    });
    queue_waiters!(writer, "fair:{fair}", |session, options| {
        FairLock::with_options(session, "fair", options)?
    });
    queue_waiters!(writer, "rwlock:{write}", |session, options| {
        RwLock::with_options(session, "write", options)?.read().clone()
    });
    queue_waiters!(writer, "rwlock:{read}", |session, options| {
        RwLock::with_options(session, "read", options)?.write().clone()
    });
    queue_waiters!(writer, "semaphore:{permits}", |session, options| {
        Semaphore::with_options(session, "permits", 3, options)?.many(2)?
    });
    Ok(())
}

async fn names(writer: &Writer) -> Result {
    let in_group = Name::in_group("shop:{1}=%", "order:42");
    for name in [Name::new("order:{42}=%é"), Name::new(b"bytes \0\xff"), in_group] {
        keep(Mutex::with_options(&writer.session, name, options("holder"))?.acquire().await?);
    }
    Ok(())
}

/// Only their tokens stay.
async fn released_locks(writer: &mut Writer) -> Result {
    let session = &writer.session.clone();
    let guard = Mutex::with_options(session, "released", options("holder"))?.acquire().await?;
    writer.note("released mutex", None, Some(guard.fencing_token()));
    guard.release().await?;

    let guard = FairLock::with_options(session, "released", options("holder"))?.acquire().await?;
    writer.note("released fair", None, Some(guard.fencing_token()));
    guard.release().await?;

    let rwlock = RwLock::with_options(session, "released", options("holder"))?;
    let guard = rwlock.write().acquire().await?;
    writer.note("released write", None, Some(guard.fencing_token()));
    Ok(guard.release().await?)
}

/// The cool-down of `cooling-long` outlasts its lease.
async fn cool_downs(writer: &Writer) -> Result {
    let session = &writer.session;
    let options = || options("holder").hold_at_least(30 * MINUTE);
    Mutex::with_options(session, "cooling", options())?.acquire().await?.release().await?;
    let brief = options().lease(10 * MINUTE);
    Mutex::with_options(session, "cooling-long", brief)?.acquire().await?.release().await?;
    FairLock::with_options(session, "cooling", options())?.acquire().await?.release().await?;
    RwLock::with_options(session, "cooling", options())?.write().acquire().await?.release().await?;
    let semaphore = Semaphore::with_options(session, "cooling", 2, options())?;
    Ok(semaphore.many(2)?.acquire().await?.release().await?)
}

async fn exchanges(writer: &mut Writer) -> Result {
    let rwlock = RwLock::with_options(&writer.session, "downgraded", options("holder"))?;
    let guard = rwlock.downgrade(rwlock.write().acquire().await?).await?;
    writer.note("downgraded", Some(guard.owner()), rwlock.last_token(&guard));
    keep((guard, rwlock.read().acquire().await?));

    let rwlock = RwLock::with_options(&writer.session, "upgraded", options("holder"))?;
    let guard = rwlock.try_upgrade(rwlock.read().acquire().await?).await?;
    writer.note("upgraded", Some(guard.owner()), Some(guard.fencing_token()));
    keep(guard);
    Ok(())
}

async fn composed_locks(writer: &mut Writer) -> Result {
    let session = &writer.session;
    let multi = MultiLock::of(&Mutex::with_options(session, "multi", options("holder"))?)
        .and(&FairLock::with_options(session, "multi", options("holder"))?)
        .and(&RwLock::with_options(session, "multi", options("holder"))?.write())
        .and(&semaphore(session, "multi", 1)?);
    keep(multi.acquire().await?);

    // A session that polls also leaves its mark.
    let [second, third] = writer.others.clone();
    let sessions = [writer.polling.clone(), second, third];
    let options = QuorumOptions::default().each(options("holder"));
    let quorum = QuorumLock::with_options(&sessions, "quorum", options.node_timeout(MINUTE))?;
    let guard = quorum.acquire().await?;
    writer.until_reply("EXISTS", "quorum:{quorum}", 1).await?;
    writer.note("quorum", None, Some(guard.fencing_token()));
    keep(guard);
    Ok(())
}

async fn passing_locks(writer: &mut Writer) -> Result {
    let mutex = Mutex::with_options(&writer.session, "passing", options("holder"))?;
    let passing = mutex.passing();
    // A hold reserves tokens only if other tasks wait for it, so the first turn may have none.
    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        let passing = passing.clone();
        tasks.spawn(async move { passing.acquire_within(HOUR).await });
    }
    let guard = loop {
        let guard = tasks.join_next().await.ok_or("no hold has reserved tokens")???;
        let ids: Vec<String> = writer.query("HKEYS", "mutex:{passing}").await?;
        if ids.iter().any(|id| id.contains("|p|")) {
            break guard;
        }
        guard.release().await?;
    };
    writer.note("passing", None, Some(guard.fencing_token()));
    keep((guard, tasks));
    keep(semaphore(&writer.session, "passing", 1)?.passing(MINUTE).acquire().await?);
    Ok(())
}

async fn unstored_token(writer: &mut Writer) -> Result {
    let builder = builder(&writer.url)?.fence_memory(Duration::ZERO);
    let mutex = Mutex::with_options(&builder.connect().await?, "forgetful", options("holder"))?;
    let guard = mutex.acquire().await?;
    writer.note("forgetful", Some(guard.owner()), Some(guard.fencing_token()));
    keep((guard, mutex));
    Ok(())
}

/// The server loses the queue, so the waiter's next check adds a stand-in.
async fn absent_waiters(writer: &Writer) -> Result {
    let lock = |label| FairLock::with_options(&writer.session, "absent", options(label));
    keep(lock("holder")?.acquire().await?);
    keep(lock("first")?.wait_for_absent(30 * MINUTE)?.enqueue().await?);
    let keys = ["app:lh1:fair:{absent}:queue", "app:lh1:fair:{absent}:timeout"];
    redis::cmd("DEL").arg(&keys).exec_async(&mut writer.connection.clone()).await?;
    writer.until_reply("ZCARD", "fair:{absent}:queue", 2).await
}

/// Each lock is taken away from one holder, and then adopted from the next.
async fn tombstones(writer: &mut Writer) -> Result {
    let fair = FairLock::with_options(&writer.session, "adopted", options("holder"))?;
    keep(fair.acquire().await?);
    fair.force_release(|_| true).await?;
    let guard = fair.adopt(&fair.acquire().await?.detach()).await?;
    writer.note("adopted fair", Some(guard.owner()), Some(guard.fencing_token()));
    keep(guard);

    let waiter = fair.clone();
    let waiter = tokio::spawn(async move { waiter.acquire_within(HOUR).await.is_ok() });
    writer.until_reply("ZCARD", "fair:{adopted}:queue", 1).await?;
    fair.cancel(|_| true).await?;
    waiter.await?;

    let permits = semaphore(&writer.session, "adopted", 2)?;
    keep(permits.acquire().await?);
    permits.force_release(|_| true).await?;
    let guard = permits.adopt(&permits.many(2)?.acquire().await?.detach()).await?;
    writer.note("adopted permits", Some(guard.owner()), None);
    keep(guard);
    Ok(())
}
