//! Finds out why a master replies slowly (`backend/saturation.rs`).
//!
//! Two reads of `INFO commandstats` show how long the server has spent in scripts between them. If the second read was slow,
//! that tells whether it has waited behind scripts. The time includes any in which a CPU quota has stopped a script.
//! Connections take turns, so a read is quick if only one of them has a backlog. Then scripts have to fill most of the time.
//!
//! Giving way relieves a server only if the scripts are those of leasehold. The counts of the commands in [`SIGNS`] show that.
//!
//! The interval between the reads comes from the server's clock. Redis replies at the end of a turn of its event loop, which
//! takes long under load. So a read can be slow although it ran at once, and its statistics then lack the scripts that delayed it.

use std::time::Duration;

use futures_util::future::try_join;
use leasehold_lua::Reply;
use tokio::time::sleep;

use super::master::Master;
use crate::backend::{DelayCause, Info, MAX_UNEXPLAINED_DELAY, ServerHealth, read_time};
use crate::clock::{Moment, jittered, now, sleep_until};

/// The least time between the beginnings of two reads.
const SPACING: Duration = Duration::from_millis(250);

/// After this many reads without a finding, the worker pauses.
const MAX_READS: usize = 5;

const PAUSE: Duration = Duration::from_secs(3);

/// Nothing gives way meanwhile, so an overload must not stay unnoticed for long.
const PAUSE_AFTER_OTHER_CAUSE: Duration = Duration::from_secs(1);

/// A server logs each command that it refuses.
const PAUSE_IF_HIDDEN: Duration = Duration::from_mins(5);

/// Calls find a dead connection sooner, so this only bounds the wait.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The scripts of leasehold usually take less on average (I18), even under a CPU quota.
const MAX_SHORT_SCRIPT_TIME: Duration = Duration::from_millis(10);

/// Scripts that take longer on average belong to another application.
const MAX_OWN_SCRIPT_TIME: Duration = Duration::from_millis(50);

/// Each frequent script of leasehold calls a command of both lists. Those of other applications, such as rate limiters, rarely do.
const SIGNS: [&[&str]; 2] =
    [&["time", "hlen"], &["exists", "zscore", "zmscore", "zrem", "zremrangebyrank"]];

/// With more scripts for each call of one list, most of them belong to another application.
const MAX_SCRIPTS_PER_SIGN: u64 = 4;

/// Among many of leasehold's scripts, those of another application look like load. So for this long after seeing such, no load
/// is believed.
const FOREIGN_SCRIPT_MEMORY: Duration = Duration::from_secs(60);

/// Runs until it is aborted.
pub(super) async fn watch(master: Master<'_>, health: &ServerHealth) {
    let mut distrusts_until = Moment::FIRST;
    loop {
        health.needs_cause().await;
        let pause = match Box::pin(investigate(master, health, distrusts_until)).await {
            Finding::Load if distrusts_until.passed() => {
                health.explain_delay(DelayCause::Load);
                PAUSE
            }
            found @ (Finding::ForeignScripts | Finding::NoLoad) => {
                if found == Finding::ForeignScripts {
                    distrusts_until = now().plus(FOREIGN_SCRIPT_MEMORY);
                }
                health.explain_delay(DelayCause::Other);
                PAUSE_AFTER_OTHER_CAUSE
            }
            Finding::Load | Finding::Busy | Finding::Nothing => PAUSE,
            Finding::Hidden => PAUSE_IF_HIDDEN,
        };
        sleep(jittered(pause)).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Finding {
    Load,
    Busy,
    NoLoad,
    ForeignScripts,
    Nothing,
    /// The server doesn't tell.
    Hidden,
}

async fn investigate(
    master: Master<'_>,
    health: &ServerHealth,
    distrusts_until: Moment,
) -> Finding {
    let Master { core, server, .. } = master;
    let ask = |words| core.background.command_within(server, words, TIMEOUT);
    let mut earlier: Option<Usage> = None;
    for _ in 0..MAX_READS {
        let sent = now();
        let usage = match try_join(ask(&[b"TIME"]), ask(&[b"INFO", b"commandstats"])).await {
            Err(failure) if failure.is_transient() => return Finding::Nothing,
            replies => replies.ok().and_then(|(time, info)| Usage::read(&time, &info)),
        };
        let Some(usage) = usage else { return Finding::Hidden };
        let delay = health.note_question(sent);
        match earlier.replace(usage).and_then(|before| usage.judge(before, delay)) {
            // The next read may show a load.
            Some(Finding::Busy) if distrusts_until.passed() => {
                health.explain_delay(DelayCause::Busy);
            }
            Some(Finding::Busy) | None => {}
            Some(found) => return found,
        }
        sleep_until(sent.plus(SPACING)).await;
    }
    Finding::Nothing
}

/// What one read shows.
#[derive(Clone, Copy)]
struct Usage {
    /// The server's clock.
    time: Duration,
    /// The calls and microseconds of `EVALSHA` and of `EVAL`, since the server's start.
    scripts: [[u64; 2]; 2],
    /// The calls of each list in [`SIGNS`].
    signs: [u64; 2],
}

impl Usage {
    fn read(time: &Reply, info: &Reply) -> Option<Self> {
        let info = Info::read(info);
        let scripts = [info.usage("evalsha")?, info.usage("eval").unwrap_or_default()];
        let signs = SIGNS.map(|list| list.iter().filter_map(|it| Some(info.usage(it)?[0])).sum());
        Some(Self { time: read_time(time)?, scripts, signs })
    }

    /// This read had the `delay`.
    fn judge(self, before: Self, delay: Duration) -> Option<Finding> {
        let interval = self.time.checked_sub(before.time)?;
        if interval < delay / 3 {
            return None;
        }
        let [mut short, mut own, mut all] = [Duration::ZERO; 3];
        let mut count = 0;
        for ([calls, us], [calls_before, us_before]) in self.scripts.into_iter().zip(before.scripts)
        {
            let time = Duration::from_micros(us.checked_sub(us_before)?);
            let calls = u32::try_from(calls.checked_sub(calls_before)?).ok()?;
            let at_most = |each: Duration| if time <= each * calls { time } else { Duration::ZERO };
            short += at_most(MAX_SHORT_SCRIPT_TIME);
            own += at_most(MAX_OWN_SCRIPT_TIME);
            all += time;
            count += u64::from(calls);
        }
        // Scripts get a third to four fifths of a saturated server's time. The rest goes into its connections.
        let too_little = interval.min(delay) / 4;
        let signs = |list: usize| self.signs[list].checked_sub(before.signs[list]);
        let is_quick = delay <= MAX_UNEXPLAINED_DELAY;
        if short >= if is_quick { interval.max(SPACING) * 3 / 4 } else { interval / 2 } {
            // Another application may run a few heavy scripts, which the ratio of the counts misses. So the time must also
            // fit the second list. A closer bound would take our own full groups, renewals and large jobs for foreign, even
            // in CPU time.
            let most = MAX_SHORT_SCRIPT_TIME * u32::try_from(signs(1)?).ok()?;
            let are_foreign =
                count / MAX_SCRIPTS_PER_SIGN > signs(0)?.min(signs(1)?) || short > most;
            let ours = if is_quick { Finding::Busy } else { Finding::Load };
            Some(if are_foreign { Finding::ForeignScripts } else { ours })
        } else if own >= too_little || delay <= 2 * MAX_UNEXPLAINED_DELAY {
            None // A quota can stop the server for this long outside of any script.
        } else if all >= too_little {
            Some(Finding::ForeignScripts)
        } else {
            Some(Finding::NoLoad)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(at_ms: u64, evalsha: [u64; 2], eval: [u64; 2]) -> Usage {
        let line = |name, [calls, ms]: [u64; 2]| {
            format!("cmdstat_{name}:calls={calls},usec={},usec_per_call=1.00\r\n", ms * 1000)
        };
        let lines = [
            line("evalsha", evalsha),
            line("eval", eval),
            line("exists", [evalsha[0], 0]),
            line("hlen", [evalsha[0], 0]),
        ];
        let text = format!("# Commandstats\r\n{}", lines.concat());
        let time =
            [at_ms / 1000, at_ms % 1000 * 1000].map(|it| Reply::Bytes(it.to_string().into()));
        Usage::read(&Reply::List(time.into()), &Reply::Bytes(text.into())).unwrap()
    }

    fn finding(after: Usage, delay_ms: u64) -> Option<Finding> {
        after.judge(usage(1000, [10, 10], [10, 10]), Duration::from_millis(delay_ms))
    }

    #[test]
    fn time_in_short_scripts_shows_the_cause() {
        for (evalsha, eval, delay, expected) in [
            ([1010, 610], [10, 10], 500, Some(Finding::Load)),
            ([1010, 510], [10, 10], 50, None),
            ([1010, 610], [10, 10], 50, Some(Finding::Busy)),
            ([1010, 260], [10, 10], 500, None),
            ([1010, 30], [10, 10], 500, Some(Finding::NoLoad)),
            ([1010, 30], [10, 10], 150, None),
            ([1010, 30], [11, 610], 500, Some(Finding::ForeignScripts)),
            ([15, 610], [10, 10], 500, Some(Finding::ForeignScripts)),
            ([30, 610], [10, 10], 500, None),
            ([0, 0], [0, 0], 500, None),
        ] {
            assert_eq!(finding(usage(1750, evalsha, eval), delay), expected);
        }
    }

    #[test]
    fn short_scripts_of_another_application_are_no_load() {
        use Finding::{ForeignScripts, Load};
        for (scripts, signs, expected) in [
            (1000, [2, 0], ForeignScripts),
            (1000, [1000, 240], ForeignScripts),
            (1000, [240, 1000], ForeignScripts),
            (1000, [260, 260], Load),
            (120, [50, 50], ForeignScripts),
            (120, [120, 120], Load),
        ] {
            let after = Usage {
                signs: signs.map(|it| 10 + it),
                ..usage(1750, [10 + scripts, 610], [10, 10])
            };
            assert_eq!(finding(after, 500), Some(expected), "{scripts} with {signs:?}");
        }
    }

    #[test]
    fn read_that_runs_early_in_a_long_turn_shows_no_spare_time() {
        assert_eq!(finding(usage(1153, [110, 60], [10, 10]), 357), None);
        assert_eq!(finding(usage(1176, [210, 114], [10, 10]), 316), Some(Finding::Load));
        assert_eq!(finding(usage(1020, [10, 10], [10, 10]), 900), None);
    }

    #[test]
    fn clock_that_steps_back_shows_nothing() {
        assert_eq!(finding(usage(500, [1010, 30], [10, 10]), 500), None);
    }
}
