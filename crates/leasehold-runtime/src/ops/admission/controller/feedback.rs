//! The outcomes of acquires, from which admission control learns.

/// The server's first answer to a call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    Granted,
    Queued,
    /// A try is refused.
    Busy,
    /// An acquire with `max_waiters` is refused. `sessions` estimates how many sessions share the queue, from this
    /// session's fraction of the waiters.
    QueueFull {
        sessions: u32,
    },
    /// Any other error, or no answer.
    Failed,
}

/// How an acquire has failed that was not waiting in one of the process's local queues.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Setback {
    /// The call was refused, or its caller did not wait for the answer.
    NotAccepted,
    /// The caller has left the queue in Redis without a grant. `by_oldest`: it was the session's oldest waiter.
    WastedPlace { by_oldest: bool },
    /// A whole wait has passed without a reply, or without a grant to the session's oldest waiter. As after a
    /// retransmission timeout in TCP, the limit starts again from its minimum.
    TimedOut,
}
