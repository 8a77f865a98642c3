//! Opens the session: up to two attempts for `connect`, and as many as it takes for `connect_lazy`.

use std::time::Duration;

use tokio::sync::oneshot;

use super::grants::Grants;
use super::inboxes::{self, Opened};
use crate::clock::{Backoff, now, sleep_until};
use crate::error::{BackendError, BackendErrorKind, ConnectError};
use crate::event::Event;
use crate::handle::Core;
use crate::ops::check_fitness;

/// Sentinels are busiest while their master is down. So a session that cannot open keeps its connections to them this long.
const SENTINEL_RECONNECT_INTERVAL: Duration = Duration::from_secs(5);

/// A slow TLS handshake can outlast an attempt to open. While that may be why attempts time out, the session starts over only
/// this often.
const SLOW_RECONNECT_INTERVAL: Duration = Duration::from_secs(30);

/// How a session is opened.
pub(crate) enum Start {
    /// The caller waits for the outcome.
    Eager(oneshot::Sender<Result<(), ConnectError>>),
    /// The session is in use already.
    Lazy,
}

/// Opens the session, and then keeps its inboxes (Pub/Sub subscriptions) open until this task is aborted.
pub(super) async fn run(grants: Grants, start: Start) {
    let core = grants.core.clone();
    let (opened, ready) = match start {
        Start::Lazy => (keep_trying(&grants).await, None),
        Start::Eager(ready) => match open_eagerly(&grants).await {
            Ok(opened) => (opened, Some(ready)),
            Err(error) => return drop(ready.send(Err(error))),
        },
    };
    let inboxes = inboxes::Inboxes::new(grants, opened);
    core.topology.opening.ended(Ok(()));
    if let Some(ready) = ready {
        drop(ready.send(Ok(())));
    } else {
        core.events.emit(&Event::Connected);
        core.came_back.notify_waiters();
    }
    inboxes.keep().await;
}

/// Repeats an attempt that has timed out. TCP resends a lost SYN only after a second, the default connect timeout.
async fn open_eagerly(grants: &Grants) -> Result<Opened, ConnectError> {
    match attempt(grants).await {
        Err(ConnectError::Connect(error)) if error.is_timeout() => {
            start_over(&grants.core);
            grants.core.background.disconnect_all();
            attempt(grants).await
        }
        outcome => outcome,
    }
}

async fn keep_trying(grants: &Grants) -> Opened {
    let core = &grants.core;
    let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
    let mut connected = now();
    loop {
        let next = now().plus(backoff.next_delay());
        match attempt(grants).await {
            Ok(opened) => return opened,
            Err(error) => report(core, &error),
        }
        let is_slow = core.topology.opening.error().is_some_and(|error| error.is_timeout())
            && core.background.awaits_any_slow_handshake();
        if !is_slow || connected.plus(SLOW_RECONNECT_INTERVAL).passed() {
            start_over(core);
            if connected.plus(SENTINEL_RECONNECT_INTERVAL).passed() {
                core.background.disconnect_all();
                connected = now();
            }
        }
        sleep_until(next).await;
    }
}

/// Forgets the servers, because an operator may fix the problem by pointing the address at another one.
fn start_over(core: &Core) {
    core.topology.forget();
    core.background.disconnect_masters();
    if let Some(gate) = &core.gate {
        gate.router.disconnect_all();
    }
}

/// Makes one attempt to open the session, with the checks that its server must pass before a lock may be granted.
async fn attempt(grants: &Grants) -> Result<Opened, ConnectError> {
    let core = &grants.core;
    #[cfg(feature = "token-based-authentication")]
    core.topology.access.first_credentials().await.map_err(ConnectError::Connect)?;
    let opened = inboxes::open(grants).await?;
    check_fitness(core).await.map_err(|failure| ConnectError::Connect(failure.error))?;
    Ok(opened)
}

/// Stores the cause for calls to fail with, and emits an event if the cause is new. Outages are compared only by kind,
/// because their text depends on the server that was tried last.
fn report(core: &Core, error: &ConnectError) {
    let reason = error.to_string();
    let cause = if let ConnectError::Connect(cause) | ConnectError::Inbox(cause) = error {
        cause.clone()
    } else {
        BackendError::new(BackendErrorKind::Unsupported, &reason)
    };
    let opening = &core.topology.opening;
    let kind = cause.kind();
    let is_known = opening.error().is_some_and(|known| {
        known.kind() == kind && (cause.is_outage() || known.detail() == cause.detail())
    });
    core.suspect(&core.topology.master_of(b""), &cause);
    if let Some(gate) = core.gate.as_ref().filter(|_| cause.is_outage()) {
        gate.saw_outage();
    }
    opening.ended(Err(cause));
    core.health_changed.notify_one();
    if !is_known {
        core.events.emit(&Event::NotConnected { kind, reason });
    }
}
