//! Parses and formats durations, and reads the clock that deadlines use.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// No limit.
pub(crate) const FOREVER: Duration = Duration::MAX;

/// Reads `1h 30m` or `500ms`. A bare number is seconds, as for flock and sleep.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    if let Ok(seconds) = text.trim().parse() {
        return Duration::try_from_secs_f64(seconds)
            .map_err(|_| "it is negative or too large".into());
    }
    if text.contains('M') {
        return Err("M would be months; minutes are m".into());
    }
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

/// Reads a time, or `forever`.
pub(crate) fn parse_limit(text: &str) -> Result<Duration, String> {
    if text == "forever" { Ok(FOREVER) } else { parse(text) }
}

/// A duration in a short form, such as `9.9s` or `1m 1s`.
pub(crate) fn short(ms: u64) -> String {
    let seconds = ms / 1000;
    let minutes = ms / 60_000;
    let hours = ms / 3_600_000;
    match seconds {
        0..10 => format!("{seconds}.{}s", ms % 1000 / 100),
        10..60 => format!("{seconds}s"),
        60..3600 => format!("{minutes}m {}s", seconds % 60),
        3600..86_400 => format!("{hours}h {}m", minutes % 60),
        _ => format!("{}d {}h", hours / 24, hours % 24),
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Reads a monotonic clock that all processes of the machine share. On Linux it counts suspended time, as a lease does.
pub(crate) fn uptime() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_short() {
        assert_eq!([0, 999, 9_999, 61_500].map(short), ["0.0s", "0.9s", "9.9s", "1m 1s"]);
        assert_eq!([59_999, 3_723_000, 604_799_000].map(short), ["59s", "1h 2m", "6d 23h"]);
    }

    #[test]
    fn bare_numbers_are_seconds() {
        for (text, ms) in [("5", 5000), ("0.5", 500), (".25", 250), ("0", 0), ("1m 1s", 61_000)] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "-1", "NaN", "inf", "1e99", "0,5", "1 apple", "5M"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
