//! How a server has spent its time between two reads of its statistics, and what that says about a slow reply.
//!
//! The time of scripts includes any in which a CPU quota has stopped one. Connections take turns, so a read is quick if only one
//! of them has a backlog. Then scripts have to fill most of the time.
//!
//! Redis doesn't say whose scripts it has run. But those of leasehold leave *signs*: commands that other applications use little.
//! They take much the same share of the scripts' time, however fast the server is and however many calls a script serves.
//!
//! The interval between the reads comes from the server's clock. Redis replies at the end of a turn of its event loop, which
//! takes long under load. So a read can be slow although it ran at once, and its statistics then lack the scripts that delayed it.

use std::time::Duration;

use leasehold_lua::Reply;

use super::info::{Info, read_time};
use super::saturation::{
    DelayCause, MAX_UNEXPLAINED_DELAY, MAX_UNSATURATED_DELAY, MIN_SATURATED_DELAY,
};

/// The least time between the beginnings of two reads.
pub(crate) const SPACING: Duration = Duration::from_millis(250);

/// Each frequent script of leasehold calls a command of both lists. Those of rate limiters, for example, rarely do.
const SIGNS: [&[&str]; 2] =
    [&["time", "hlen"], &["exists", "zscore", "zmscore", "zrem", "zremrangebyrank"]];

/// Only the time of these counts. Renewals consist of them.
const MORE_SIGNS: [&str; 5] = ["hmget", "hexists", "hdel", "pttl", "pexpireat"];

/// With more scripts for each call of one list, most of them belong to another application.
const MAX_SCRIPTS_PER_SIGN: u64 = 4;

/// How many times as long as the signs the scripts may take. Those of locks, latches and small jobs take 5 to 17 times as long.
/// Pushes of large jobs exceed it, but giving way would not relieve a server of those.
const MAX_SCRIPT_TIME_FACTOR: u64 = 25;

/// The same if a quota blurs the measurement, or calls are about to time out.
const MAX_CAUTIOUS_FACTOR: u64 = 100;

/// What one read shows, or the difference between two.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    /// The server's clock.
    time: Duration,
    /// The calls of `EVALSHA` and `EVAL`.
    scripts: u64,
    script_us: u64,
    /// The calls of each list in [`SIGNS`].
    signs: [u64; 2],
    sign_us: u64,
    /// The CPU time of the server's process, if it tells.
    cpu_us: Option<u64>,
}

impl Usage {
    /// Takes the replies to `TIME`, and to `INFO` with the sections `commandstats` and `cpu`.
    pub(crate) fn read(time: &Reply, info: &Reply) -> Option<Self> {
        let info = Info::read(info);
        info.usage("evalsha")?;
        let sum = |commands: &[&str]| {
            let usages = commands.iter().filter_map(|it| info.usage(it));
            usages.fold([0; 2], |sum: [u64; 2], it| [0, 1].map(|at| sum[at].saturating_add(it[at])))
        };
        let [scripts, script_us] = sum(&["evalsha", "eval"]);
        Some(Self {
            time: read_time(time)?,
            scripts,
            script_us,
            signs: SIGNS.map(|list| sum(list)[0]),
            sign_us: sum(&[SIGNS[0], SIGNS[1], &MORE_SIGNS].concat())[1],
            cpu_us: info.cpu_time().and_then(|it| it.as_micros().try_into().ok()),
        })
    }

    /// This read had the `delay`.
    pub(crate) fn judge(
        self,
        before: Self,
        delay: Duration,
        is_encrypted: bool,
    ) -> Option<DelayCause> {
        let usage = self.since(before).filter(|it| it.time >= delay / 3)?;
        let (interval, in_scripts) = (usage.time, Duration::from_micros(usage.script_us));
        // TLS adds about half of that for reading and answering the calls. With a shorter delay, the server may just have moved.
        let adds_tls = is_encrypted && delay > MIN_SATURATED_DELAY;
        let in_scripts = if adds_tls { in_scripts * 3 / 2 } else { in_scripts };
        let is_quick = delay <= MAX_UNEXPLAINED_DELAY;
        // Scripts get a third to four fifths of a saturated server's time. The rest goes into its connections.
        let is_full =
            in_scripts >= if is_quick { interval.max(SPACING) * 3 / 4 } else { interval / 2 };
        if !is_full && delay <= 2 * MAX_UNEXPLAINED_DELAY {
            None // A quota can stop the server for this long outside of any script.
        } else if in_scripts < interval.min(delay) / 4 || usage.has_foreign_scripts(delay) {
            Some(DelayCause::Other)
        } else {
            is_full.then_some(if is_quick { DelayCause::Busy } else { DelayCause::Load })
        }
    }

    /// `None` if the statistics were reset, or the clock was set back.
    fn since(self, before: Self) -> Option<Self> {
        let signs = |list: usize| self.signs[list].checked_sub(before.signs[list]);
        Some(Self {
            time: self.time.checked_sub(before.time)?,
            scripts: self.scripts.checked_sub(before.scripts)?,
            script_us: self.script_us.checked_sub(before.script_us)?,
            signs: [signs(0)?, signs(1)?],
            sign_us: self.sign_us.checked_sub(before.sign_us)?,
            cpu_us: self.cpu_us.zip(before.cpu_us).and_then(|(it, was)| it.checked_sub(was)),
        })
    }

    fn has_foreign_scripts(self, delay: Duration) -> bool {
        // A quota may stop the server only twice between two reads, and then probably during no sign. The CPU time leaves
        // those stops out, but includes the work for connections.
        let running_us = self.cpu_us.map_or(self.script_us, |it| it.min(self.script_us));
        let is_cautious = running_us < self.script_us / 4 * 3 || delay > MAX_UNSATURATED_DELAY;
        let factor = if is_cautious { MAX_CAUTIOUS_FACTOR } else { MAX_SCRIPT_TIME_FACTOR };
        self.scripts / MAX_SCRIPTS_PER_SIGN > self.signs[0].min(self.signs[1])
            || running_us / factor > self.sign_us
    }
}

#[cfg(test)]
mod tests {
    use super::DelayCause::{Busy, Load, Other};
    use super::*;

    /// A read this long after one without any usage. A tenth of the scripts' time goes into signs.
    fn after(ms: u64, scripts: u64, script_ms: u64) -> Usage {
        let lines = format!(
            "cmdstat_evalsha:calls={scripts},usec={},usec_per_call=1.00\r\n\
             cmdstat_exists:calls={scripts},usec={1}\r\ncmdstat_hlen:calls={scripts},usec={1}\r\n\
             cmdstat_pttl:calls=1,usec={2}\r\nused_cpu_sys:0.000000\r\nused_cpu_user:{3}\r\n",
            script_ms * 1000,
            script_ms * 25,
            script_ms * 50,
            Duration::from_millis(ms).as_secs_f64(),
        );
        let time = [1 + ms / 1000, ms % 1000 * 1000].map(|it| Reply::Bytes(it.to_string().into()));
        Usage::read(&Reply::List(time.into()), &Reply::Bytes(lines.into())).unwrap()
    }

    fn finding(usage: Usage, delay_ms: u64) -> Option<DelayCause> {
        usage.judge(after(0, 0, 0), Duration::from_millis(delay_ms), false)
    }

    #[test]
    fn time_in_scripts_shows_the_cause() {
        for (script_ms, delay, expected) in [
            (600, 500, Some(Load)),
            (500, 50, None),
            (600, 50, Some(Busy)),
            (250, 500, None),
            (20, 500, Some(Other)),
            (20, 150, None),
        ] {
            assert_eq!(finding(after(750, 1000, script_ms), delay), expected);
        }
    }

    #[test]
    fn tls_leaves_less_time_for_scripts() {
        for (script_ms, delay, expected) in
            [(270, 500, Some(Load)), (270, 150, None), (100, 500, None), (20, 500, Some(Other))]
        {
            let (before, delay) = (after(0, 0, 0), Duration::from_millis(delay));
            assert_eq!(after(750, 1000, script_ms).judge(before, delay, true), expected);
        }
    }

    /// Full groups and renewals take long on a slow server.
    #[test]
    fn few_long_scripts_with_signs_are_a_load() {
        assert_eq!(finding(after(750, 5, 600), 500), Some(Load));
    }

    #[test]
    fn many_scripts_without_signs_are_foreign() {
        for (signs, expected) in
            [([2, 0], Other), ([1000, 240], Other), ([240, 1000], Other), ([260, 260], Load)]
        {
            assert_eq!(finding(Usage { signs, ..after(750, 1000, 600) }, 500), Some(expected));
        }
    }

    #[test]
    fn heavy_scripts_among_many_of_ours_are_foreign() {
        for (sign_us, delay, expected) in
            [(20_000, 500, Other), (30_000, 500, Load), (20_000, 1500, Load), (5_000, 1500, Other)]
        {
            assert_eq!(finding(Usage { sign_us, ..after(750, 1000, 600) }, delay), Some(expected));
        }
    }

    #[test]
    fn stops_by_a_quota_make_no_script_foreign() {
        let stopped = Usage { sign_us: 2_500, cpu_us: Some(75_000), ..after(750, 1000, 600) };
        assert_eq!(finding(stopped, 500), Some(Load));
    }

    #[test]
    fn read_that_runs_early_in_a_long_turn_shows_no_spare_time() {
        assert_eq!(finding(after(153, 100, 50), 357), None);
        assert_eq!(finding(after(176, 200, 104), 316), Some(Load));
        assert_eq!(finding(after(20, 0, 0), 900), None);
    }

    #[test]
    fn reset_and_a_clock_that_steps_back_show_nothing() {
        let (before, delay) = (after(750, 1000, 20), Duration::from_millis(500));
        assert_eq!(after(1500, 10, 1).judge(before, delay, false), None);
        assert_eq!(after(250, 2000, 40).judge(before, delay, false), None);
    }
}
