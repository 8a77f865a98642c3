//! Semaphores with a limit of each origin, and a pause.

use leasehold::{Semaphore, Session};

#[allow(unused_imports, reason = "earlier releases have the method")]
use crate::lowest_limit::LowestLimit;
use crate::writer::{Writer, keep, options};
use crate::{HOUR, Result};

pub(crate) async fn write(writer: &Writer) -> Result {
    let session = &writer.session;
    keep(semaphore(session, "first-use", 2)?.acquire().await?);
    semaphore(session, "idle", 3)?.acquire().await?.release().await?;
    semaphore(session, "set-limit", 2)?.set_limit(7).await?;

    let lowest = |session, name, limit| -> Result<_> {
        Ok(semaphore(session, name, limit)?.with_lowest_limit())
    };
    keep(lowest(&writer.polling, "lowest", 5)?.acquire().await?);
    keep(lowest(session, "lowest", 3)?.acquire().await?);

    keep(semaphore(session, "lowered", 4)?.acquire().await?);
    keep(lowest(session, "lowered", 2)?.acquire().await?);

    let overridden = lowest(session, "overridden", 3)?;
    keep(overridden.acquire().await?);
    overridden.set_limit(6).await?;

    let paused = semaphore(session, "paused", 2)?;
    keep(paused.acquire().await?);
    paused.pause(HOUR / 2).await?;
    Ok(())
}

pub(crate) fn semaphore(session: &Session, name: &str, limit: u32) -> Result<Semaphore> {
    Ok(Semaphore::with_options(session, name, limit, options("holder"))?)
}
