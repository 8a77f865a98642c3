//! Parses `--quarantine SERVERS,TIME`, the arguments of `SessionBuilder::quarantine`.
//!
//! A quarantine prevents a second holder after Redis may have lost locks, as in a failover: new holders wait until the
//! earlier leases have ended.

use std::str::FromStr;
use std::time::Duration;

use leasehold_runtime::engine::unquoted;

use crate::times;

/// The number of servers and the longest lease. `None` for an empty value, which is common for environment variables.
#[derive(Clone, Copy)]
pub(super) struct Quarantine(pub(super) Option<(u32, Duration)>);

impl FromStr for Quarantine {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = unquoted(text);
        if text.is_empty() {
            return Ok(Self(None));
        }
        let parts = text
            .split_once(',')
            .and_then(|(servers, lease)| Some((servers.trim().parse().ok()?, lease)));
        let (servers, lease) =
            parts.ok_or("write the number of servers and the longest lease, such as 3,15s")?;
        Ok(Self(Some((servers, times::parse(lease.trim()).map_err(|error| error.to_string())?))))
    }
}
