//! Finds out why a master replies slowly (`backend/saturation.rs`).
//!
//! Two reads of `INFO commandstats` show how long the server has spent in scripts between them. If the second read was slow,
//! that tells whether it has waited behind scripts. The time includes any in which a CPU quota has stopped a script.

use std::time::Duration;

use tokio::time::sleep;

use super::master::Master;
use crate::backend::{DelayCause, Info, MAX_UNEXPLAINED_DELAY, ServerHealth};
use crate::clock::{Moment, jittered, now, sleep_until};

/// The least time between the beginnings of two reads.
const SPACING: Duration = Duration::from_millis(250);

/// After this many reads without a finding, the worker pauses.
const MAX_READS: usize = 5;

const PAUSE: Duration = Duration::from_secs(3);

/// Nothing gives way meanwhile, so an overload must not stay unnoticed for long.
const PAUSE_AFTER_OTHER_CAUSE: Duration = Duration::from_secs(1);

/// A server logs each command that it refuses.
const PAUSE_IF_HIDDEN: Duration = Duration::from_secs(300);

/// Calls find a dead connection sooner, so this only bounds the wait.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The scripts of leasehold usually take less on average (I18), even under a CPU quota.
const MAX_SHORT_SCRIPT_TIME: Duration = Duration::from_millis(10);

/// Scripts that take longer on average belong to another application.
const MAX_OWN_SCRIPT_TIME: Duration = Duration::from_millis(50);

/// Among many short scripts, a few slow ones look like load. So for this long after seeing such, no load is believed.
const SLOW_SCRIPT_MEMORY: Duration = Duration::from_secs(60);

/// Runs until it is aborted.
pub(super) async fn watch(master: Master<'_>, health: &ServerHealth) {
    let mut distrusts_until = Moment::FIRST;
    loop {
        health.needs_cause().await;
        let pause = match Box::pin(investigate(master, health)).await {
            Finding::Load if distrusts_until.passed() => {
                health.explain_delay(DelayCause::Load);
                PAUSE
            }
            found @ (Finding::SlowScripts | Finding::NoLoad) => {
                if found == Finding::SlowScripts {
                    distrusts_until = now().plus(SLOW_SCRIPT_MEMORY);
                }
                health.explain_delay(DelayCause::Other);
                PAUSE_AFTER_OTHER_CAUSE
            }
            Finding::Load | Finding::Nothing => PAUSE,
            Finding::Hidden => PAUSE_IF_HIDDEN,
        };
        sleep(jittered(pause)).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Finding {
    Load,
    NoLoad,
    SlowScripts,
    Nothing,
    /// The server doesn't tell.
    Hidden,
}

async fn investigate(master: Master<'_>, health: &ServerHealth) -> Finding {
    let Master { core, server, .. } = master;
    let mut earlier: Option<(Usage, Moment)> = None;
    for _ in 0..MAX_READS {
        let sent = now();
        let reply = core.background.command_within(server, &[b"INFO", b"commandstats"], TIMEOUT);
        let usage = match reply.await {
            Err(failure) if failure.is_transient() => return Finding::Nothing,
            reply => reply.ok().and_then(|reply| Usage::read(&Info::read(&reply))),
        };
        let (Some(usage), answered) = (usage, now()) else { return Finding::Hidden };
        if let Some((before, at)) = earlier.replace((usage, answered)) {
            let found = usage.judge(before, answered.since(at), health.delay(answered.since(sent)));
            if let Some(found) = found {
                return found;
            }
        }
        sleep_until(sent.plus(SPACING)).await;
    }
    Finding::Nothing
}

/// The calls and microseconds of `EVALSHA` and of `EVAL`, since the server's start.
#[derive(Clone, Copy)]
struct Usage([[u64; 2]; 2]);

impl Usage {
    fn read(info: &Info) -> Option<Self> {
        Some(Self([info.usage("evalsha")?, info.usage("eval").unwrap_or_default()]))
    }

    /// `before` was read `elapsed` earlier. This read had the `delay`.
    fn judge(self, before: Self, elapsed: Duration, delay: Duration) -> Option<Finding> {
        if delay <= MAX_UNEXPLAINED_DELAY {
            return None;
        }
        let [mut short, mut own, mut all] = [Duration::ZERO; 3];
        for ([calls, us], [calls_before, us_before]) in self.0.into_iter().zip(before.0) {
            let time = Duration::from_micros(us.checked_sub(us_before)?);
            let calls = u32::try_from(calls.checked_sub(calls_before)?).ok()?;
            let at_most = |each: Duration| if time <= each * calls { time } else { Duration::ZERO };
            short += at_most(MAX_SHORT_SCRIPT_TIME);
            own += at_most(MAX_OWN_SCRIPT_TIME);
            all += time;
        }
        if short >= elapsed / 2 {
            Some(Finding::Load)
        } else if own >= delay / 3 || delay <= 2 * MAX_UNEXPLAINED_DELAY {
            None // A quota can stop the server for this long outside of any script.
        } else if all >= delay / 3 {
            Some(Finding::SlowScripts)
        } else {
            Some(Finding::NoLoad)
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_lua::Reply;

    use super::*;

    fn usage(evalsha: [u64; 2], eval: [u64; 2]) -> Usage {
        let line = |name, [calls, ms]: [u64; 2]| {
            format!("cmdstat_{name}:calls={calls},usec={},usec_per_call=1.00\r\n", ms * 1000)
        };
        let text = format!("# Commandstats\r\n{}{}", line("evalsha", evalsha), line("eval", eval));
        Usage::read(&Info::read(&Reply::Bytes(text.into()))).unwrap()
    }

    #[test]
    fn time_in_short_scripts_shows_the_cause() {
        let (before, ms) = (usage([10, 10], [10, 10]), Duration::from_millis);
        for (after, delay, expected) in [
            (usage([1010, 610], [10, 10]), 500, Some(Finding::Load)),
            (usage([1010, 610], [10, 10]), 50, None),
            (usage([1010, 260], [10, 10]), 500, None),
            (usage([1010, 30], [10, 10]), 500, Some(Finding::NoLoad)),
            (usage([1010, 30], [10, 10]), 150, None),
            (usage([1010, 30], [11, 610]), 500, Some(Finding::SlowScripts)),
            (usage([15, 610], [10, 10]), 500, Some(Finding::SlowScripts)),
            (usage([30, 610], [10, 10]), 500, None),
            (usage([0, 0], [0, 0]), 500, None),
        ] {
            assert_eq!(after.judge(before, ms(750), ms(delay)), expected);
        }
    }
}
