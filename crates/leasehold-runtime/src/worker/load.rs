//! Finds out why a master replies slowly (`backend/saturation.rs`).
//!
//! Two reads of `INFO commandstats` show how the server has spent the time between them (`backend/usage.rs`). If the second read
//! was slow, that tells whether it has waited behind the scripts of leasehold. Only then does giving way relieve the server.

use std::time::Duration;

use futures_util::future::try_join;
use tokio::time::sleep;

use super::master::Master;
use crate::backend::{DelayCause, SPACING, ServerHealth, Usage};
use crate::clock::{jittered, now, sleep_until};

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

/// Runs until it is aborted.
pub(super) async fn watch(master: Master<'_>, health: &ServerHealth) {
    let [mut question, fallback] = QUESTIONS;
    loop {
        health.needs_cause().await;
        let pause = match Box::pin(investigate(master, health, question)).await {
            Some(pause) => pause,
            None if question == fallback => PAUSE_IF_HIDDEN,
            None => {
                question = fallback;
                Duration::ZERO
            }
        };
        sleep(jittered(pause)).await;
    }
}

/// Reports the cause to `health`, and returns how long to pause. `None` if the server doesn't tell.
async fn investigate(
    master: Master<'_>,
    health: &ServerHealth,
    question: &'static [&'static [u8]],
) -> Option<Duration> {
    let Master { core, server, .. } = master;
    let ask = |words| core.background.command_within(server, words, TIMEOUT);
    let is_encrypted = core.topology.is_encrypted(server);
    let mut earlier: Option<Usage> = None;
    // A quota can mislead one reading, and a fleet that stops giving way collapses. So it takes two to end a known load.
    let mut needs_second = health.is_loaded();
    for _ in 0..MAX_READS {
        let sent = now();
        let (time, info) = match try_join(ask(&[b"TIME"]), ask(question)).await {
            Err(failure) if failure.is_transient() => break,
            replies => replies.ok()?,
        };
        let usage = Usage::read(&time, &info)?;
        let delay = health.note_question(sent);
        match earlier.replace(usage).and_then(|before| usage.judge(before, delay, is_encrypted)) {
            Some(DelayCause::Other) if needs_second => needs_second = false,
            Some(cause) => {
                health.explain_delay(cause);
                match cause {
                    DelayCause::Load => break,
                    DelayCause::Other => return Some(PAUSE_AFTER_OTHER_CAUSE),
                    DelayCause::Busy => {} // The next read may show a load.
                }
            }
            None => {}
        }
        sleep_until(sent.plus(SPACING)).await;
    }
    Some(PAUSE)
}
