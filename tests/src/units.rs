//! Units of time, so that a test can write `250 * MS`.

use std::time::Duration;

/// One millisecond.
pub const MS: Duration = Duration::from_millis(1);
/// One second.
pub const SECOND: Duration = Duration::from_secs(1);
/// One minute.
pub const MINUTE: Duration = Duration::from_secs(60);
/// One hour.
pub const HOUR: Duration = Duration::from_secs(3600);
/// How long a new master grants nothing.
pub const GRACE: Duration = Duration::from_secs(3);
