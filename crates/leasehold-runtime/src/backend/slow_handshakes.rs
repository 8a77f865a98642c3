//! Gives TLS handshakes more time when they have kept timing out at a server that accepts connections.
//!
//! Redis computes a handshake even if its client has given up. If a fleet's handshakes take longer than the connect
//! timeout, and every session keeps starting over, the server never does anything else again. That can follow a restart,
//! or an overload in which sessions replace their slow connections.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::address::Address;
use crate::clock::{Moment, now};
use crate::sync::Mutex;

/// Until a series has lasted this long, attempts stay short, because a lock with the default lease can still be saved.
const EXTEND_AFTER: Duration = Duration::from_secs(20);

/// The time that each handshake gets after that.
pub(super) const EXTENDED_TIMEOUT: Duration = Duration::from_secs(10);

/// A series ends after this long without a slow handshake.
const FORGET_AFTER: Duration = Duration::from_secs(20);

/// A series that has seen this many addresses forgets them.
const MAX_ADDRESSES: usize = 256;

/// A session's current series of slow handshakes with each server.
#[derive(Default)]
pub(super) struct SlowHandshakes(Mutex<HashMap<Address, Series>>);

/// Consecutive handshakes that have exceeded the connect timeout.
struct Series {
    /// Where the server's name has led. Each new address ends the series only once, because a name may rotate through a pool.
    addresses: Vec<SocketAddr>,
    /// [`Moment::NEVER`] if the series has yet to begin, or to begin again.
    first: Moment,
    last: Moment,
    follows_load: bool,
}

impl SlowHandshakes {
    /// Whether handshakes with this server get the extended timeout.
    pub(super) fn is_extended(&self, server: &Address) -> bool {
        let all = self.0.lock();
        all.get(server).is_some_and(|it| {
            it.is_current() && (it.follows_load || it.last.since(it.first) >= EXTEND_AFTER)
        })
    }

    /// Records a slow handshake. It begins a series only if the server has accepted a TCP connection, because a black hole
    /// computes nothing. It continues a series in any case, because a full backlog looks like a black hole.
    pub(super) fn record(&self, server: Address, addresses: &[SocketAddr], is_listening: bool) {
        let mut all = self.0.lock();
        all.retain(|_, series| series.is_current());
        let new = || Series {
            addresses: addresses.into(),
            first: Moment::NEVER,
            last: now(),
            follows_load: false,
        };
        let series = all.entry(server).or_insert_with(new);
        series.last = now();
        if is_listening {
            series.first = series.first.min(series.last);
        }
    }

    /// Extends a series at once, because the server was saturated just before. Waiting for [`EXTEND_AFTER`] would cost every lock.
    pub(super) fn extend(&self, server: &Address) {
        if let Some(series) = self.0.lock().get_mut(server).filter(|it| it.first != Moment::NEVER) {
            series.follows_load = true;
        }
    }

    /// Ends the series, because a handshake has succeeded in time.
    pub(super) fn end(&self, server: &Address) {
        self.0.lock().remove(server);
    }

    /// Ends the series if the server's name now leads elsewhere.
    pub(super) fn end_if_moved(&self, server: &Address, addresses: &[SocketAddr]) {
        let mut all = self.0.lock();
        if let Some(series) = all.get_mut(server).filter(|it| has_moved(&it.addresses, addresses)) {
            if series.addresses.len() >= MAX_ADDRESSES {
                series.addresses.clear();
            }
            series.addresses.extend(addresses);
            (series.first, series.follows_load) = (Moment::NEVER, false);
        }
    }
}

impl Series {
    fn is_current(&self) -> bool {
        now().since(self.last) < FORGET_AFTER
    }
}

/// Whether a name has a new address.
pub(super) fn has_moved(before: &[SocketAddr], after: &[SocketAddr]) -> bool {
    after.iter().any(|address| !before.contains(address))
}
