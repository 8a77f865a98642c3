//! The value of `--quarantine`.

use std::str::FromStr;
use std::time::Duration;

use crate::times;

/// The number of servers and the longest lease. `None` if the value is empty, as a variable often is.
#[derive(Clone, Copy)]
pub(super) struct Quarantine(pub(super) Option<(u32, Duration)>);

impl FromStr for Quarantine {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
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
