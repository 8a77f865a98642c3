//! What the parent and its workers share: the server's address, and a clean exit after Ctrl-C.

use tokio::io::{AsyncBufReadExt, BufReader, Lines, Stdin};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::Failure;

/// The address of the Redis server, from `REDIS_URL`.
///
/// # Errors
/// The variable is not set.
pub fn redis_url() -> Result<String, Failure> {
    std::env::var("REDIS_URL").map_err(|_| {
        "REDIS_URL is not set. Use scripts/demo, which starts a server, or set it to redis://host:port/"
            .into()
    })
}

/// Runs `work` until it ends, or drops it when the program gets SIGINT or SIGTERM. The caller can then clean up.
///
/// # Errors
/// `work` failed, or a signal arrived.
pub async fn until_interrupted<T>(
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    // The future of a whole program is large, so it is boxed.
    let (work, mut signals) = (Box::pin(work), Signals::new()?);
    tokio::select! {
        result = work => result,
        signal = signals.next() => Err(signal.into()),
    }
}

/// The lines that a worker gets from its parent.
#[derive(Debug)]
pub struct Instructions {
    lines: Lines<BufReader<Stdin>>,
    signals: Signals,
}

impl Instructions {
    /// Reads from the standard input.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn new() -> Result<Self, Failure> {
        let lines = BufReader::new(tokio::io::stdin()).lines();
        Ok(Self { lines, signals: Signals::new()? })
    }

    /// The next line, or `None` if the worker should exit: its input was closed, or it got SIGINT or SIGTERM.
    ///
    /// # Errors
    /// The input cannot be read.
    pub async fn next(&mut self) -> Result<Option<String>, Failure> {
        tokio::select! {
            line = self.lines.next_line() => Ok(line?),
            _ = self.signals.next() => Ok(None),
        }
    }
}

#[derive(Debug)]
struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> Result<Self, Failure> {
        let (interrupt, terminate) = (SignalKind::interrupt(), SignalKind::terminate());
        Ok(Self { interrupt: signal(interrupt)?, terminate: signal(terminate)? })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "interrupted",
            _ = self.terminate.recv() => "terminated",
        }
    }
}
