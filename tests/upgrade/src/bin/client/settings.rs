//! The commands that change the settings of the locks and the job, and those that show their effects.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold::{AcquireError, Job, LockOptions, Name, Semaphore, Session};

use crate::locks::Locks;
#[allow(unused_imports, reason = "earlier releases have the method")]
use crate::lowest_limit::LowestLimit;
use crate::{HOUR, MINUTE, Result, builder};

pub(crate) struct Commands<'a> {
    pub(crate) url: &'a str,
    pub(crate) session: &'a Session,
    pub(crate) name: &'a Name,
    pub(crate) options: &'a LockOptions,
}

impl Commands<'_> {
    pub(crate) async fn run(
        &self,
        words: &[&str],
        locks: &mut Locks,
        job: &mut Job,
    ) -> Result<String> {
        let Self { url, session, name, options } = *self;
        match words {
            ["quarantine", servers] => {
                let session = builder(url)?.quarantine(servers.parse()?, HOUR).connect().await?;
                *locks = Locks::new(vec![session], name, options.clone())?;
            }
            ["quarantine-left"] => return quarantine_left(locks).await,
            ["lowest", number] => {
                let semaphore = Semaphore::with_options(
                    session,
                    name.clone(),
                    number.parse()?,
                    options.clone(),
                );
                *locks.semaphore()? = semaphore?.with_lowest_limit();
            }
            ["reset-limit"] => locks.semaphore()?.reset_limit().await?,
            ["last-run"] => return last_run(job).await,
            ["catch-up"] => *job = job.clone().catch_up(HOUR)?,
            _ => return Err("wrong arguments".into()),
        }
        Ok("ok".into())
    }
}

/// Only an acquire reports a quarantine.
async fn quarantine_left(locks: &mut Locks) -> Result<String> {
    let left = loop {
        match locks.semaphore()?.try_acquire().await {
            Err(AcquireError::Quarantined { retry_after, .. }) => break retry_after,
            Err(error) => return Err(error.into()),
            Ok(Some(permit)) => break permit.release().await.map(|()| Duration::ZERO)?,
            // The permits that the gate has refused earlier are released in the background.
            Ok(None) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    };
    Ok(left.as_millis().div_ceil(MINUTE.as_millis()).to_string())
}

async fn last_run(job: &Job) -> Result<String> {
    let Some(run) = job.last_run().await? else { return Ok("none".into()) };
    let ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let (tick, began, ended) = (ms(run.tick), ms(run.began), run.ended.map_or(0, ms));
    Ok(format!("{tick} {} {:?} {began} {ended}", run.attempts, run.outcome))
}
