//! The outcomes of acquires, from which admission control learns.

/// The server's first answer to a call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    Granted,
    Queued,
    /// A try is refused.
    Busy,
    /// An acquire with `max_waiters` is refused. `sessions` estimates how many share the queue, from this one's part of it.
    QueueFull {
        sessions: u32,
    },
    /// Any other error, or no answer.
    Failed,
}

/// How an acquire outside the local queues has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Setback {
    /// The call was refused, or its caller did not wait for the answer.
    NotAccepted,
    /// The caller has left the queue in Redis.
    WastedPlace { by_oldest: bool },
    /// A whole wait was not enough for an answer, or for the session's oldest place. As after a retransmission timeout in
    /// TCP, the limit starts again from its minimum.
    TimedOut,
}
