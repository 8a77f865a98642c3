//! Messages on standard error.
//!
//! A thread of its own writes them. So a pipe that is full or closed, or a terminal that is paused, never keeps this
//! process from stopping a command in time.

use std::fmt::Display;
use std::io::{Write, stderr};
use std::sync::OnceLock;
use std::sync::mpsc::{SyncSender, channel, sync_channel};
use std::time::Duration;

/// If this many messages wait for a reader, further ones are dropped.
const MAX_QUEUED_MESSAGES: usize = 256;

/// How long the end of this process waits for a reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

type Task = Box<dyn FnOnce() + Send>;

static WRITER: OnceLock<SyncSender<Task>> = OnceLock::new();

/// Says one line, without waiting.
pub(crate) fn say(text: impl Display) {
    let line = format!("leasehold: {text}\n");
    let writer = WRITER.get_or_init(|| {
        let (writer, tasks) = sync_channel::<Task>(MAX_QUEUED_MESSAGES);
        let work = move || {
            for task in tasks {
                task();
            }
        };
        drop(std::thread::Builder::new().spawn(work)); // Without a thread, there are no messages.
        writer
    });
    drop(writer.try_send(Box::new(move || drop(stderr().write_all(line.as_bytes())))));
}

/// Waits until all messages are written, but not for long.
pub(crate) fn flush() {
    let Some(writer) = WRITER.get() else { return };
    let (last, all_written) = channel::<()>();
    drop(writer.try_send(Box::new(move || drop(last))));
    all_written.recv_timeout(FLUSH_TIMEOUT).ok();
}
