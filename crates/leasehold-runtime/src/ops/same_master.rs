//! Finds out whether all connections to an address reach the same master (I1).
//!
//! A load balancer may lead to two masters, for example after a failed master has come back. Each connection sticks to
//! one master, so all other checks pass. This check acquires a lock, and renews it over several new connections: a
//! renewal that finds no lock has reached another master. The check uses the ordinary lock scripts, so it needs no
//! further permission, and a proxy routes its calls like those of real locks.
//!
//! A session whose few connections happen to agree sees no reason for the check. So a failed check leaves a *warning* at each
//! master, and a session that opens and finds one makes the check too.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_lua::grace::several_masters_warning;
use leasehold_lua::mutex::VERBS;
use leasehold_lua::reply::RenewReply;
use leasehold_lua::wire::acquisition_id;
use leasehold_lua::{Acquisition, Call, Keys, Mode, ObjectName, Reply, Share, Terms};

use super::wait::Wait;
use crate::backend::{Address, Router, twice};
use crate::error::{AcquireError, BackendError, BackendErrorKind};
use crate::handle::Core;
use crate::name::Name;
use crate::random::new_id;

/// If a balancer picks one of two masters at random, the chance that this many connections all reach the lock's master
/// is 1 in 256. They are open at the same time, because a balancer may pick the master with the fewest connections.
const CONNECTIONS: usize = 8;

/// Long enough for all calls, even if the server is far away.
const LEASE_MS: u64 = 5_000;

/// How long a warning lasts. A session that is refused repeats its check within this time, which renews the warning.
const WARNING_MS: &[u8] = b"30000";

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An address may lead to two masters for a moment in a failover. So an acquire waits for that to end, as in an outage.
pub(super) async fn await_one_master(
    core: &Core,
    name: &Name,
    wait: Wait,
) -> Result<(), AcquireError> {
    while let Some(source) = core.topology.abilities.several_masters() {
        if !core.acquisitions.is_open() {
            return Err(AcquireError::Closed { name: name.clone() });
        }
        if wait.until.passed() {
            return Err(AcquireError::Backend { name: name.clone(), source });
        }
        tokio::time::sleep(wait.until.left().min(POLL_INTERVAL)).await;
    }
    Ok(())
}

/// Whether another session has lately found several masters at this address.
pub(crate) async fn has_warning(core: &Core, server: &Address) -> bool {
    let key = several_masters_warning(&core.settings.prefix);
    !core.topology.is_cluster()
        && matches!(core.background.command(server, &[b"EXISTS", &key]).await, Ok(Reply::Int(1)))
}

/// The error for an address that leads to several masters. `None` if it doesn't, or if the check has failed.
pub(crate) async fn find_several_masters(core: &Core, server: &Address) -> Option<BackendError> {
    if core.topology.is_cluster() {
        return None; // Its nodes have addresses of their own.
    }
    let (prefix, name) = (&core.settings.prefix, format!("preflight-{}", new_id()));
    let keys =
        Keys::new(ObjectName { prefix, kind: VERBS.kind, group: None, name: name.as_bytes() });
    let holder = new_router(core);
    let others = connect_others(core, server).await;
    let checked = compare(core, server, &holder, &others, &keys).await;
    let error = checked?.err().filter(|error| error.kind() == BackendErrorKind::SeveralMasters)?;
    let key = several_masters_warning(prefix);
    let warn: [&[u8]; 5] = [b"SET", &key, b"1", b"PX", WARNING_MS];
    join_all(others.iter().flatten().chain([&holder]).map(|it| it.command(server, &warn))).await;
    Some(error)
}

/// Fails with the kind `SeveralMasters` if new connections see other data than `holder` does. Other errors leave that open.
/// Returns `None` if the calls of `holder` fail. `keys` are those of an unused mutex at that address.
pub(crate) async fn check_one_master(
    core: &Core,
    server: &Address,
    holder: &Router,
    keys: &Keys,
) -> Option<Result<(), BackendError>> {
    compare(core, server, holder, &connect_others(core, server).await, keys).await
}

/// Connecting may be slow, so it is done before the lease begins.
async fn connect_others(core: &Core, server: &Address) -> Vec<Result<Router, BackendError>> {
    let connect = async |_| {
        let router = new_router(core);
        router.connect(server).await.map(|()| router).map_err(|failure| failure.error)
    };
    join_all((0..CONNECTIONS).map(connect)).await
}

async fn compare(
    core: &Core,
    server: &Address,
    holder: &Router,
    routers: &[Result<Router, BackendError>],
    keys: &Keys,
) -> Option<Result<(), BackendError>> {
    let id = acquisition_id(&new_id(), LEASE_MS, Share::Exclusive, &core.identity.inbox);
    let acquisition = Acquisition { id: &id, owner: "preflight", note: b"", lease_ms: LEASE_MS };
    let terms = Terms { fence_ms: 0, ..core.terms() };
    let acquire = VERBS.acquire(keys, None, acquisition, Mode::Try, terms);
    twice(|| holder.call_at(server, &acquire)).await.ok()?;
    let renew = VERBS.renew(keys, &id, LEASE_MS);
    let finds_lock = async |router: &Result<Router, BackendError>| {
        is_renewed(server, router.as_ref().map_err(Clone::clone)?, &renew).await
    };
    let answers = join_all(routers.iter().map(finds_lock)).await;
    // A renewal never creates a hold (I4). So if the holder still finds the lock, the lock existed when the new connections
    // missed it. That rules out an eviction or a failover as the cause.
    let has_lasted = is_renewed(server, holder, &renew).await;
    drop(holder.call_at(server, &VERBS.release(keys, &id, false, 0, terms)).await);
    Some(if has_lasted.ok()? {
        judge(answers)
    } else {
        Err(BackendError::unexpected("a lock has vanished"))
    })
}

fn new_router(core: &Core) -> Router {
    Router::new(&core.topology, core.settings.timeouts).without_grace()
}

async fn is_renewed(server: &Address, router: &Router, renew: &Call) -> Result<bool, BackendError> {
    let reply = router.call_at(server, renew).await;
    match RenewReply::decode(&reply.map_err(|failure| failure.error)?)?.1[..] {
        [RenewReply::Renewed { .. }] => Ok(true),
        [RenewReply::NotHeld { .. }] => Ok(false),
        _ => Err(BackendError::unexpected("a renewal was neither accepted nor refused")),
    }
}

fn judge(answers: Vec<Result<bool, BackendError>>) -> Result<(), BackendError> {
    let missed = answers.iter().filter(|answer| matches!(answer, Ok(false))).count();
    if missed > 0 {
        let text = format!(
            "{missed} of {CONNECTIONS} new connections do not see a held lock; make all but one master replicas, or \
             connect by way of sentinels (sentinel_builder, --sentinel)"
        );
        return Err(BackendError::new(BackendErrorKind::SeveralMasters, text));
    }
    answers.into_iter().try_for_each(|answer| answer.map(drop))
}
