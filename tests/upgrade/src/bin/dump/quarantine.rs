//! The marker of a quarantine.

use crate::servers::Servers;
use crate::writer::builder;
use crate::{HOUR, Result};

/// Leaves the second marker of a series, which has a cause.
pub(crate) async fn write(servers: &mut Servers) -> Result {
    use_quarantine(&servers.url(0)).await?;
    servers.restart().await?;
    use_quarantine(&servers.url(0)).await
}

async fn use_quarantine(url: &str) -> Result {
    let session = builder(url)?.quarantine(1, HOUR).connect().await?;
    Ok(session.shutdown(HOUR).await?)
}
