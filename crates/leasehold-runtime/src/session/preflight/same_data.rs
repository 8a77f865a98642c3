//! The preflight's check that all connections to an address reach the same master.
//!
//! A load balancer may lead to two masters, for example after a failed master has come back. Each connection sticks to
//! one master, so all other checks pass. This check acquires a lock, and renews it over several new connections: a
//! renewal that finds no lock has reached another master. The check uses the ordinary lock scripts, so it needs no
//! further permission, and a proxy routes its calls like those of real locks.

use futures_util::future::join_all;
use leasehold_lua::mutex::VERBS;
use leasehold_lua::reply::RenewReply;
use leasehold_lua::{Call, Mode};

use super::examined::Examined;
use super::findings::Severity::Problem;
use super::findings::{Assessment, unknown};
use super::trials::{LEASE_MS, acquisition, new_id};
use crate::backend::Router;
use crate::error::BackendError;

/// If a balancer picks one of two masters at random, the chance that this many connections all reach the lock's master
/// is 1 in 256. They are open at the same time, because a balancer may pick the master with the fewest connections.
const CONNECTIONS: usize = 8;

/// Returns `None` if all connections see the lock, or if the session's own calls fail, which other checks report.
pub(super) async fn assess(examined: Examined<'_>) -> Option<Assessment> {
    let Examined { core, server } = examined;
    // Connecting may be slow, so it is done before the lease begins.
    let connect = async |_| {
        let router = Router::new(&core.topology, core.settings.timeouts).without_grace();
        router.connect(server).await.map(|()| router).map_err(|failure| failure.error)
    };
    let routers = join_all((0..CONNECTIONS).map(connect)).await;
    let keys = examined.lock(VERBS.kind);
    let id = new_id(&core.identity.inbox);
    let acquire = VERBS.acquire(&keys, None, acquisition(&id), Mode::Try, core.terms());
    examined.call(&acquire).await.ok()?;
    let assessment = compare(examined, &routers, &VERBS.renew(&keys, &id, LEASE_MS)).await;
    drop(examined.call(&VERBS.release(&keys, &id, false, 0, core.terms())).await);
    examined.remove(&keys).await;
    assessment
}

/// Sends `renew` over each of the new connections, and reports those that fail or don't find the lock.
async fn compare(
    examined: Examined<'_>,
    routers: &[Result<Router, BackendError>],
    renew: &Call,
) -> Option<Assessment> {
    let core = examined.core;
    let finds_lock = async |router: Result<&Router, &BackendError>| {
        let reply =
            router.map_err(Clone::clone)?.call(renew, core.settings.timeouts.response).await;
        match RenewReply::decode(&reply.map_err(|failure| failure.error)?)?.1[..] {
            [RenewReply::Renewed { .. }] => Ok(true),
            [RenewReply::NotHeld { .. }] => Ok(false),
            _ => Err(BackendError::unexpected("a renewal was neither accepted nor refused")),
        }
    };
    let answers = join_all(routers.iter().map(|router| finds_lock(router.as_ref()))).await;
    // A renewal never creates a hold (I4). So if the session's own connection still finds the lock, the lock existed
    // when the new connections missed it. That rules out an eviction or a failover as the cause.
    if !finds_lock(Ok(&core.background)).await.ok()? {
        return Some(unknown("whether all connections see the same data; a lock has vanished"));
    }
    let missed = answers.iter().filter(|answer| matches!(answer, Ok(false))).count();
    if missed > 0 {
        let text = format!(
            "the address leads to more than one master, so a lock can have two holders: {missed} of \
             {CONNECTIONS} new connections do not see a held lock; make all but one master replicas, \
             or connect by way of sentinels (sentinel_builder, --sentinel)"
        );
        return Some((Problem, text));
    }
    let error = answers.into_iter().find_map(Result::err)?;
    Some(unknown(format!("whether all connections see the same data; a new one fails: {error}")))
}
