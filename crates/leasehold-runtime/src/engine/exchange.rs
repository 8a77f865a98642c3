//! Upgrades and downgrades of a read-write lock's guard: the typed wrapper around `ops/exchange.rs`.

use leasehold_lua::{Acquisition, Call, Keys, Terms};

use super::request::Request;
use crate::error::{BackendError, Lost};
use crate::guard::{Guard, Mode};
use crate::ops::{self, NotExchanged};

/// The reason why a guard was not exchanged.
#[derive(Debug)]
pub enum ExchangeError<M: Mode> {
    /// Another holder prevents it.
    Refused(Guard<M>),
    /// The guard belongs to another lock, or to another session.
    Foreign(Guard<M>),
    /// The lock had been lost, or Redis did not reply until its lease had ended.
    Lost(Lost),
    /// Redis was unreachable, or refused the call.
    Backend {
        /// The guard, as it was.
        guard: Guard<M>,
        /// The cause.
        source: BackendError,
    },
}

/// Exchanges a guard for one that the request describes, in one call, so the lock is held all the time. Dropping the
/// future releases it.
///
/// # Errors
/// See [`ExchangeError`].
pub async fn exchange<M: Mode, N: Mode>(
    guard: Guard<M>,
    request: &Request<N>,
    call: impl FnOnce(&Keys, &[u8], Acquisition<'_>, Terms) -> Call,
) -> Result<Guard<N>, ExchangeError<M>> {
    let same_lock = request.spec.key() == guard.hold.state.plan.spec.key();
    if !same_lock || !request.session.handle.is_same(&guard.hold.session) {
        return Err(ExchangeError::Foreign(guard));
    }
    let plan = request.by(guard.owner()).plan(None);
    match Box::pin(ops::exchange(guard.hold, plan, call)).await {
        Ok(hold) => Ok(Guard::new(hold)),
        Err(NotExchanged::Refused(hold)) => Err(ExchangeError::Refused(Guard::new(hold))),
        Err(NotExchanged::Lost(lost)) => Err(ExchangeError::Lost(lost)),
        Err(NotExchanged::Backend(hold, source)) => {
            Err(ExchangeError::Backend { guard: Guard::new(hold), source })
        }
    }
}
