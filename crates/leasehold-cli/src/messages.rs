//! Non-blocking messages on standard error.
//!
//! A dedicated thread writes them. So a full or closed pipe, or a paused terminal, never keeps this process from
//! stopping the user's command before its lease ends.

use std::fmt::Display;
use std::io::{Write, stderr};
use std::sync::OnceLock;
use std::sync::mpsc::{SyncSender, channel, sync_channel};
use std::time::Duration;

use crate::spelling::printable;

/// Ends a warning that a command has found nothing under the name that it was given.
pub(crate) const CHECK_THE_NAME: &str = "check its name and --prefix";

/// Further messages are dropped while this many are waiting to be written.
const MAX_QUEUED_MESSAGES: usize = 256;

/// How long the process waits at exit for queued messages to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

type Task = Box<dyn FnOnce() + Send>;

static WRITER: OnceLock<SyncSender<Task>> = OnceLock::new();

/// Queues one line for standard error, without blocking.
///
/// It escapes all control characters but line feeds, which a [quoted](crate::spelling::quoted) name may need.
pub(crate) fn say(text: impl Display) {
    let parts = Vec::from_iter(text.to_string().split('\n').map(printable));
    let line = format!("leasehold: {}\n", parts.join("\n"));
    let writer = WRITER.get_or_init(|| {
        let (writer, tasks) = sync_channel::<Task>(MAX_QUEUED_MESSAGES);
        let work = move || {
            for task in tasks {
                task();
            }
        };
        drop(std::thread::Builder::new().spawn(work)); // If spawning fails, messages are dropped.
        writer
    });
    drop(writer.try_send(Box::new(move || drop(stderr().write_all(line.as_bytes())))));
}

/// Waits up to [`FLUSH_TIMEOUT`] for the queued messages to be written. Returns at once if the queue is full.
pub(crate) fn flush() {
    let Some(writer) = WRITER.get() else { return };
    let (last, all_written) = channel::<()>();
    drop(writer.try_send(Box::new(move || drop(last))));
    all_written.recv_timeout(FLUSH_TIMEOUT).ok();
}
