//! A latch in each state.

use leasehold::{Latch, LatchOptions};

use crate::writer::Writer;
use crate::{HOUR, Result};

pub(crate) async fn write(writer: &Writer) -> Result {
    let latch = |name| Latch::with_options(&writer.session, name, LatchOptions::default());

    let counted = latch("counted")?;
    counted.arm(4).await?;
    counted.count_down_as(b"x|\xff").await?;
    counted.count_down().await?;
    tokio::spawn(async move { counted.wait_within(HOUR).await });
    writer.until_reply("ZCARD", "latch:{counted}:waiters", 1).await?;

    let opened = latch("opened")?;
    opened.arm(1).await?;
    opened.count_down_as("x").await?;

    let reset = latch("reset")?;
    reset.arm(2).await?;
    reset.reset().await?;

    // The first generation opens, the second is reset, and the third has no count yet.
    let reused = latch("reused")?;
    for count in 1..=2 {
        reused.arm(count).await?;
        reused.count_down_as("x").await?;
        reused.reset().await?;
    }
    reused.arm(2).await?;

    let arrived = latch("arrived")?;
    arrived.arm(2).await?;
    arrived.arrive("x").await?;
    arrived.arrive("y").await?;

    let options = LatchOptions::default().allow_empty();
    Latch::with_options(&writer.session, "empty", options)?.arm(0).await?;
    Ok(())
}
