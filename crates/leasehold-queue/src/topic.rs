//! Waiting for work, as a topic of the session. Its only round ends whenever a key is due.
//!
//! A delayed job must not wake all sessions. So only one of them *watches* the time when the next key is due, by looking again at
//! that time (`lib/watch.lua`). The scores in `:idle` show whether a session already does. If none does, a finish that delays a
//! job wakes one, and so does a pick that fills its worker's slots. A watcher that freezes or leaves delays the key until another
//! session's next look (I11).

use std::sync::Arc;

use leasehold_lua::queue::{Calls, numbers};
use leasehold_lua::{Call, DecodeError, Reply, Terms};
use leasehold_runtime::engine::{Listener, Look, News, ONGOING, Topic};

/// The message of `wake_worker` in `lib/schedule.lua`.
const DUE: News = News { round: 1, state: 1 };

#[derive(Debug)]
pub(crate) struct DueKeys(pub(crate) Calls);

impl Topic for DueKeys {
    fn key(&self) -> &Arc<[u8]> {
        self.0.first_key()
    }

    fn look(&self, listener: Listener<'_>, _: Terms) -> Call {
        self.0.look(listener.uuid, listener.inbox)
    }

    fn leave(&self, listener: Listener<'_>) -> Call {
        self.0.leave(listener.uuid, listener.inbox)
    }

    fn read(&self, reply: &Reply) -> Result<Look, DecodeError> {
        let [check_ms] = numbers(reply)?;
        let news = if check_ms == 0 { DUE } else { News { state: ONGOING, ..DUE } };
        Ok(Look { news, check_ms, outcomes: Vec::new() })
    }
}
