//! Feature detection: records the limitations of Redis-compatible servers and proxies, so that the session can adapt.
//!
//! | The server | Detected by | The session then |
//! |---|---|---|
//! | speaks only RESP2 | its reply to `HELLO` | connects with RESP2 |
//! | delivers no messages from scripts: it is *mute* | a test of the session's Pub/Sub channel | lets its waiters poll |
//! | enforces slots behind one address | `CROSSSLOT` | uses only one hash tag in each call |
//! | is one of several masters behind one address | a lock that new connections don't see | refuses acquires and pushes |
//!
//! Only the behaviour of a server counts, never its name or its version number.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use redis::{ConnectionInfo, ProtocolVersion};

use super::address::Address;
use super::failure::Failure;
use crate::error::{BackendError, BackendErrorKind, Cause};
use crate::sync::Mutex;

/// A server counts as able to do everything until it has shown otherwise.
#[derive(Default)]
pub(crate) struct Abilities {
    learned: Mutex<Learned>,
    /// Spares each acquire the mutex.
    has_several_masters: AtomicBool,
}

#[derive(Default)]
struct Learned {
    /// A master enforces slots, or lacks RESP3.
    looks_like_proxy: bool,
    resp2: HashSet<Address>,
    /// The mute servers, each with the error that revealed it.
    mute: HashMap<Address, BackendError>,
    several_masters: Option<BackendError>,
}

impl Abilities {
    /// Why no messages arrive from a server, if it is mute.
    pub(crate) fn why_mute(&self, server: &Address) -> Option<BackendError> {
        self.learned.lock().mute.get(server).cloned()
    }

    /// Records why a server is mute, or that it is not. Returns whether the server's status has changed.
    pub(crate) fn set_mute(&self, server: &Address, why: Option<BackendError>) -> bool {
        let mute = &mut self.learned.lock().mute;
        match why {
            Some(why) => mute.insert(server.clone(), why).is_none(),
            None => mute.remove(server).is_some(),
        }
    }

    /// The error for acquires and pushes, while the session's address is known to lead to several masters.
    pub(crate) fn several_masters(&self) -> Option<BackendError> {
        let is_set = self.has_several_masters.load(Ordering::Relaxed);
        is_set.then(|| self.learned.lock().several_masters.clone()).flatten()
    }

    pub(crate) fn set_several_masters(&self, error: Option<BackendError>) {
        self.has_several_masters.store(error.is_some(), Ordering::Relaxed);
        self.learned.lock().several_masters = error;
    }

    /// Forgets everything, because the addresses may lead to other servers by now.
    pub(crate) fn forget(&self) {
        *self.learned.lock() = Learned::default();
    }

    /// Learns from the failure of a call or a connection.
    pub(super) fn learn_from(&self, failure: &Failure, server: &Address, is_sentinel: bool) {
        if failure.cause == Cause::NoResp3 {
            let mut learned = self.learned.lock();
            learned.resp2.insert(server.clone());
            learned.looks_like_proxy |= !is_sentinel;
        }
        if failure.error.kind() == BackendErrorKind::CrossSlot {
            self.learned.lock().looks_like_proxy = true;
        }
    }

    /// Whether one address may stand for several servers.
    ///
    /// I1: some proxies send a script to the server of its first key, and don't refuse keys that belong elsewhere. A
    /// lock would then exist at two servers. Such a proxy gives itself away only by lacking RESP3 or Pub/Sub.
    pub(super) fn may_hide_shards(&self) -> bool {
        let learned = self.learned.lock();
        learned.looks_like_proxy || !learned.mute.is_empty()
    }

    /// Changes the settings of a connection to those that the server understands.
    pub(super) fn adapt(&self, server: &Address, info: ConnectionInfo) -> ConnectionInfo {
        if !self.learned.lock().resp2.contains(server) {
            return info;
        }
        let settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP2);
        info.set_redis_settings(settings)
    }
}
