//! Whether every connection to an address sees the same locks.
//!
//! A load balancer may lead to two masters, for example after a failed one has come back. Each connection stays with one
//! of them, so all other trials pass. This one holds a lock, and renews it over new connections. It needs no right and no
//! command that locks don't need, and a proxy routes it as it routes them.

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

/// If a balancer picks one of two masters at random, this many connections all miss the other in one case of 256. They
/// are open at the same time, because it may pick the master that has the fewest.
const CONNECTIONS: usize = 8;

/// `None` if all see the same, or if no lock can be acquired, which other trials report.
pub(super) async fn verdict(examined: Examined<'_>) -> Option<Assessment> {
    let Examined { core, server } = examined;
    // Connecting may be slow, so it is done before the lease begins.
    let connect = async |_| {
        let router = Router::new(&core.topology, None, core.settings.timeouts);
        router.connect(server).await.map(|()| router).map_err(|failure| failure.error)
    };
    let routers = join_all((0..CONNECTIONS).map(connect)).await;
    let (keys, id) = (examined.lock(VERBS.kind), new_id(&core.identity.inbox));
    let acquire = VERBS.acquire(&keys, None, acquisition(&id), Mode::Try, core.terms());
    examined.call(&acquire).await.ok()?;
    let verdict = compare(examined, &routers, &VERBS.renew(&keys, &id, LEASE_MS)).await;
    drop(examined.call(&VERBS.release(&keys, &id, false, 0, core.terms())).await);
    examined.remove(&keys).await;
    verdict
}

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
    // A renewal never creates a hold (I4). So if the lock still exists, it did when the others missed it, and neither an
    // eviction nor a failover is the cause.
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
