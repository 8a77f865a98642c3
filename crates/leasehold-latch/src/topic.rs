//! A latch as a topic: its rounds are its generations.

use std::sync::Arc;

use leasehold_lua::latch::{self as scripts, State, WaitReply};
use leasehold_lua::{Call, DecodeError, LatchKeys, ObjectName, Reply, Terms};
use leasehold_runtime::engine::{Ended, Listener, Look, News, Topic};
use leasehold_runtime::{ConfigError, Name};

use crate::error::LatchError;

/// Part of the keys, so a latch and another primitive with the same name are independent.
const KIND: &str = "latch";

#[derive(Debug)]
pub(crate) struct LatchTopic {
    pub(crate) name: Name,
    pub(crate) keys: LatchKeys,
}

impl LatchTopic {
    pub(crate) fn new(prefix: &[u8], name: Name) -> Result<Self, ConfigError> {
        name.validate()?;
        let keys = LatchKeys::new(ObjectName {
            prefix,
            kind: KIND,
            group: name.group(),
            name: name.as_bytes(),
        });
        Ok(Self { name, keys })
    }

    /// I15: a wait succeeds only if its generation has opened, or if the latch was open from the start.
    pub(crate) fn verdict(&self, ended: Ended) -> Result<(), LatchError> {
        let (name, Ended { waited_for, news }) = (self.name.clone(), ended);
        let is_same = waited_for.is_none_or(|generation| generation == news.round);
        match (State::of(news.state), waited_for) {
            (Some(State::Open), _) if is_same => Ok(()),
            (Some(State::NotArmed | State::Reset) | None, None) => {
                Err(LatchError::NotArmed { name })
            }
            (Some(State::NotArmed), Some(_)) => Err(LatchError::Expired { name }),
            (Some(State::Waits | State::Open | State::Reset) | None, _) => {
                Err(LatchError::Reset { name })
            }
        }
    }
}

impl Topic for LatchTopic {
    fn key(&self) -> &Arc<[u8]> {
        &self.keys.latch
    }

    fn look(&self, listener: Listener<'_>, terms: Terms) -> Call {
        scripts::wait(&self.keys, listener.uuid, listener.inbox, terms.wait_ms, terms.check_ms)
    }

    fn has_routine_polls(&self) -> bool {
        true
    }

    fn leave(&self, listener: Listener<'_>) -> Call {
        scripts::leave(&self.keys, listener.uuid, listener.inbox)
    }

    fn read(&self, reply: &Reply) -> Result<Look, DecodeError> {
        let WaitReply { state, generation, check_ms, outcomes } = WaitReply::decode(reply)?;
        let news = |round, state: State| News { round, state: state.code() };
        let outcomes = outcomes.into_iter().map(|it| news(it.generation, it.state)).collect();
        Ok(Look { news: news(generation, state), check_ms, outcomes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latch_opens_only_in_the_generation_waited_for() {
        let topic = LatchTopic::new(b"", Name::new("a")).unwrap();
        let wait = |waited_for: Option<u64>, round: u64, state: State| {
            let ended = Ended { waited_for, news: News { round, state: state.code() } };
            topic.verdict(ended).map_err(|error| error.to_string())
        };
        let error = |what: &str| Err(format!("the latch \"a\" {what}"));
        assert_eq!(wait(None, 7, State::Open), Ok(()));
        assert_eq!(wait(Some(7), 7, State::Open), Ok(()));
        assert_eq!(wait(Some(6), 7, State::Open), error("was reset"));
        assert_eq!(wait(Some(6), 7, State::Waits), error("was reset"));
        assert_eq!(wait(Some(7), 7, State::Reset), error("was reset"));
        assert_eq!(wait(None, 7, State::Reset), error("is not armed"));
        assert_eq!(wait(None, 0, State::NotArmed), error("is not armed"));
        assert_eq!(
            wait(Some(7), 0, State::NotArmed),
            error("expired before it opened (expires_after), or redis lost its keys")
        );
    }

    #[test]
    fn empty_name_is_refused() {
        assert!(LatchTopic::new(b"", Name::new("")).is_err());
    }
}
