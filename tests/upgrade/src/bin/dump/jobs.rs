//! A role, and daily jobs whose tick has come at midnight.

use std::future::pending;
use std::panic::resume_unwind;
use std::time::Duration;

use leasehold::leader::Outcome;
use leasehold::{Job, Latch, Mutex, Role, Schedule, Term, Tick};
use tokio::sync::mpsc::unbounded_channel;

use crate::servers::Servers;
use crate::writer::{Writer, connect, keep, options, until};
use crate::{HOUR, MIDNIGHT, MINUTE, Result};

pub(crate) async fn write(writer: &mut Writer, servers: &Servers) -> Result {
    miss_tick(writer).await?;
    // A job sleeps until its tick, so the clock can only be moved before the job starts.
    servers.set_clock(MIDNIGHT - Duration::from_secs(3))?;

    let done = job(writer, "done")?;
    tokio::spawn(async move { done.run(|_| async {}).await });
    let (tokens, mut begun) = unbounded_channel();
    let (running, of_job) = (job(writer, "begun")?, tokens.clone());
    let work = move |tick: Tick| {
        of_job.send(tick.fencing_token()).ok();
        pending()
    };
    tokio::spawn(async move { running.run(work).await });
    spoil_ticks(writer).await?;

    writer.note("begun", None, tokio::time::timeout(MINUTE, begun.recv()).await?);
    let latch = Latch::new(&writer.session, format!("done@{}", MIDNIGHT.as_millis()))?;
    until("the tick is done", async || Ok(matches!(latch.count().await, Ok(0)))).await?;
    writer.until_reply("EXISTS", "mutex:{done}", 0).await?;

    let role = Role::with_options(&writer.session, "role", options("holder").hold_forever())?;
    let lead = move |term: Term| {
        tokens.send(term.fencing_token()).ok();
        pending::<()>()
    };
    tokio::spawn(async move { role.run(lead).await });
    writer.note("role", None, begun.recv().await);
    Ok(())
}

fn job(writer: &Writer, name: &str) -> Result<Job> {
    let job = Job::with_options(
        &writer.session,
        name,
        Schedule::every(24 * HOUR),
        options("holder").hold_forever(),
    );
    Ok(job?.on_error(|_| {}))
}

/// The job's only process ends before midnight.
async fn miss_tick(writer: &Writer) -> Result {
    let session = connect(&writer.url).await?;
    let missed = Job::new(&session, "missed", Schedule::every(24 * HOUR))?;
    let process = tokio::spawn(async move { missed.run(|_| async {}).await });
    writer.until_reply("EXISTS", "job:{missed}", 1).await?;
    writer.until_reply("EXISTS", "mutex:{missed}:token", 1).await?;
    writer.until_reply("EXISTS", "mutex:{missed}", 0).await?;
    process.abort();
    Ok(session.shutdown(HOUR).await?)
}

/// Leaves a record with each outcome other than a completion, and one whose tick is due while its mutex is busy.
async fn spoil_ticks(writer: &Writer) -> Result {
    let gate = Mutex::with_options(&writer.session, "due", options("holder").hold_forever())?;
    keep(gate.acquire().await?);
    let time_limit = Duration::from_millis(1);
    let endless = [
        job(writer, "due")?,
        job(writer, "timed-out")?.time_limit(time_limit)?,
        job(writer, "abandoned")?,
    ];
    for job in endless {
        tokio::spawn(async move { job.run(|_| pending()).await });
    }
    let panicking = job(writer, "panicked")?;
    tokio::spawn(async move { panicking.run(|_| async { resume_unwind(Box::new(())) }).await });

    let abandoned = job(writer, "abandoned")?;
    for attempts in 1..=10 {
        let has_begun =
            async || Ok(abandoned.last_run().await?.is_some_and(|it| it.attempts == attempts));
        until("the next attempt begins", has_begun).await?;
        Mutex::new(&writer.session, "abandoned")?.force_release(|_| true).await?;
    }
    for (name, outcome) in [
        ("timed-out", Outcome::TimedOut),
        ("panicked", Outcome::Panicked),
        ("abandoned", Outcome::Abandoned),
    ] {
        let job = job(writer, name)?;
        until(name, async || Ok(job.last_run().await?.is_some_and(|it| it.outcome == outcome)))
            .await?;
        writer.until_reply("EXISTS", &format!("mutex:{{{name}}}"), 0).await?;
    }
    Ok(())
}
