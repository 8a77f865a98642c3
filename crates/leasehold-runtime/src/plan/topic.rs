//! The interface between the runtime and a topic: something that many tasks wait for and nobody holds, such as a latch.
//!
//! The primitive builds the calls and decodes the replies. The session waits for a message, and also polls the topic (a
//! "look") in case the message is lost (I11).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::{Call, DecodeError, Reply, Terms};

use crate::error::BackendError;

/// Something that tasks of many processes wait for together. A primitive describes its topic with this trait.
///
/// A topic goes through numbered *rounds*. Once a round has ended, its outcome does not change. All tasks of a session
/// that wait for the same key share one registration at the server.
pub trait Topic: fmt::Debug + Send + Sync + 'static {
    /// The key that identifies the topic.
    fn key(&self) -> &Arc<[u8]>;

    /// The call that reads the state of the present round. If the round has not ended, the same call registers the
    /// listener, so no message can be missed in between. The session repeats it to show that the listener is alive.
    fn look(&self, listener: Listener<'_>, terms: Terms) -> Call;

    /// The call that removes the listener.
    fn leave(&self, listener: Listener<'_>) -> Call;

    /// Reads the reply to [`look`](Self::look).
    ///
    /// # Errors
    /// [`DecodeError`] if the reply is something else.
    fn read(&self, reply: &Reply) -> Result<Look, DecodeError>;

    /// Whether looks may give way while the server has a backlog. If so, the reply to a look has to repeat the `check_ms` of
    /// its terms, unless the topic expires sooner.
    fn has_routine_polls(&self) -> bool {
        false
    }
}

/// The registration of a session at a topic.
#[derive(Clone, Copy)]
pub struct Listener<'a> {
    /// Identifies the registration. Messages begin with it.
    pub uuid: &'a str,
    /// The channel where the session receives messages.
    pub inbox: &'a [u8],
}

/// Neither field may reach a log (I19).
impl fmt::Debug for Listener<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").finish_non_exhaustive()
    }
}

/// The state of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct News {
    /// The number of the round.
    pub round: u64,
    /// [`ONGOING`], or how it ended: the primitive defines the other numbers.
    pub state: u64,
}

/// The state of a round that has not ended.
pub const ONGOING: u64 = 0;

/// The reply to a look.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Look {
    /// The state of the present round.
    pub news: News,
    /// How soon to look again, in milliseconds.
    pub check_ms: u64,
    /// How recent rounds have ended. A task that has missed the end of its round learns it from these.
    pub outcomes: Vec<News>,
}

/// How a wait ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ended {
    /// The round it waited for; `None` if the first look found no ongoing round.
    pub waited_for: Option<u64>,
    /// The news that ended the wait: the outcome of that round, or the present state if the outcome is unknown.
    pub news: News,
}

/// The reason why a wait ended without news.
#[derive(Debug)]
pub enum WaitError {
    /// The time is up, and the round goes on.
    TimedOut {
        /// How long the caller waited.
        waited: Duration,
    },
    /// The session was shut down.
    Closed,
    /// Redis was unreachable for the whole wait, or refused the call.
    Backend(BackendError),
}
