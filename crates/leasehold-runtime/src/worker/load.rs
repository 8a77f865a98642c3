//! Finds out why a master replies slowly (`backend/saturation.rs`).
//!
//! Two reads of `INFO commandstats` show how the server has spent the time between them (`backend/usage.rs`). If the second read
//! was slow, that tells whether it has waited behind the scripts of leasehold. Only then does giving way relieve the server.

use std::time::Duration;

use futures_util::future::try_join;
use tokio::time::sleep;

use super::master::Master;
use crate::backend::{DelayCause, Finding, MAX_UNSATURATED_DELAY, SPACING, ServerHealth, Usage};
use crate::clock::{Moment, jittered, now, sleep_until};

/// After this many reads without a finding, the worker pauses.
const MAX_READS: usize = 5;

const PAUSE: Duration = Duration::from_secs(3);

/// Nothing gives way meanwhile, so an overload must not stay unnoticed for long.
const PAUSE_AFTER_OTHER_CAUSE: Duration = Duration::from_secs(1);

/// A server logs each command that it refuses.
const PAUSE_IF_HIDDEN: Duration = Duration::from_mins(5);

/// Calls find a dead connection sooner, so this only bounds the wait.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Redis 6.2 takes only one section. Later versions need long for `all`.
const QUESTIONS: [&[&[u8]]; 2] = [&[b"INFO", b"commandstats", b"cpu"], &[b"INFO", b"all"]];

/// Among many of leasehold's scripts, those of another application look like load. Giving way reveals them, and then they are
/// remembered for this long. Meanwhile a load counts only above the [`MAX_UNSATURATED_DELAY`].
const FOREIGN_SCRIPT_MEMORY: Duration = Duration::from_secs(60);

/// Runs until it is aborted.
pub(super) async fn watch(master: Master<'_>, health: &ServerHealth) {
    let mut is_shared_until = Moment::FIRST;
    let [mut question, fallback] = QUESTIONS;
    loop {
        health.needs_cause().await;
        let is_shared = !is_shared_until.passed();
        let pause = match Box::pin(investigate(master, health, question, is_shared)).await {
            Ok(Some(Finding::Load)) => {
                is_shared_until = Moment::FIRST;
                health.explain_delay(DelayCause::Load);
                PAUSE
            }
            Ok(Some(found @ (Finding::ForeignScripts | Finding::NoLoad))) => {
                if found == Finding::ForeignScripts {
                    is_shared_until = now().plus(FOREIGN_SCRIPT_MEMORY);
                }
                health.explain_delay(DelayCause::Other);
                PAUSE_AFTER_OTHER_CAUSE
            }
            Ok(Some(Finding::Busy) | None) => PAUSE,
            Err(Hidden) if question != fallback => {
                question = fallback;
                Duration::ZERO
            }
            Err(Hidden) => PAUSE_IF_HIDDEN,
        };
        sleep(jittered(pause)).await;
    }
}

/// The server doesn't tell.
struct Hidden;

async fn investigate(
    master: Master<'_>,
    health: &ServerHealth,
    question: &'static [&'static [u8]],
    is_shared: bool,
) -> Result<Option<Finding>, Hidden> {
    let Master { core, server, .. } = master;
    let ask = |words| core.background.command_within(server, words, TIMEOUT);
    let mut earlier: Option<Usage> = None;
    for _ in 0..MAX_READS {
        let sent = now();
        let usage = match try_join(ask(&[b"TIME"]), ask(question)).await {
            Err(failure) if failure.is_transient() => return Ok(None),
            replies => replies.ok().and_then(|(time, info)| Usage::read(&time, &info)),
        };
        let usage = usage.ok_or(Hidden)?;
        let delay = health.note_question(sent);
        match earlier.replace(usage).and_then(|before| usage.judge(before, delay)) {
            Some(Finding::Load | Finding::Busy) if is_shared && delay <= MAX_UNSATURATED_DELAY => {
                health.explain_delay(DelayCause::Unknown);
                return Ok(None);
            }
            // The next read may show a load.
            Some(Finding::Busy) => health.explain_delay(DelayCause::Busy),
            found @ Some(_) => return Ok(found),
            None => {}
        }
        sleep_until(sent.plus(SPACING)).await;
    }
    Ok(None)
}
