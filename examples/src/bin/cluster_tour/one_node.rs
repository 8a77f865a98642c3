//! The wrong way: a session that treats one node of a cluster as a single server.

use leasehold::{AcquireError, BackendError, BackendErrorKind, MultiLock, Mutex, Session};
use leasehold_examples::Failure;
use leasehold_examples::program::{until_interrupted, with_session};

use crate::cluster::Cluster;
use crate::objects::Object;

/// How many names to try. About a third of them are in the slots of the first node.
const NAMES: u32 = 6;

pub(crate) async fn run(cluster: &Cluster) -> Result<(), Failure> {
    println!("a session for a single server, connected to node 1:");
    let node = &cluster.urls()[0];
    with_session(Session::builder(node)?, async |session| {
        until_interrupted(async {
            let names = (1..=NAMES).map(|number| format!("order:{number}"));
            let mutexes =
                names.clone().map(|name| Mutex::new(session, name));
            let tries = mutexes.map(|mutex| {
                mutex.map(|mutex| tokio::spawn(async move { mutex.try_acquire().await }))
            });
            let tries = tries.collect::<Result<Vec<_>, _>>()?;
            let mut refused = 0;
            for (name, tried) in names.zip(tries) {
                let error = refusal(tried.await?)?;
                refused += u32::from(report(&name, error.as_ref(), BackendErrorKind::Server)?);
            }
            let [one, other] =
                Object::Across.pair().map(|name| Mutex::new(session, name));
            let error = refusal(MultiLock::of(&one?).and(&other?).try_acquire().await)?;
            report("two accounts", error.as_ref(), BackendErrorKind::Server)?;
            Err(format!(
                "{refused} of {NAMES} names cannot be locked with a session for one node: use Session::cluster_builder"
            )
            .into())
        })
        .await
    })
    .await
}

/// The error with which Redis refused a call. If the lock was acquired, this drops the guard, which releases it.
fn refusal<T>(tried: Result<Option<T>, AcquireError>) -> Result<Option<BackendError>, Failure> {
    match tried {
        Ok(_guard) => Ok(None),
        Err(AcquireError::Backend { source: error, .. }) => Ok(Some(error)),
        Err(error) => Err(error.into()),
    }
}

/// Prints the result for a name, and returns whether the call was refused. Only errors of this `kind` are expected.
fn report(
    name: &str,
    refused: Option<&BackendError>,
    kind: BackendErrorKind,
) -> Result<bool, Failure> {
    match refused {
        None => println!("  {name:<13}acquired: node 1 has its slot"),
        Some(error) if error.kind() == kind => {
            println!("  {name:<13}refused, kind {kind:?}: {error}");
        }
        Some(error) => return Err(format!("{name}: {:?}, not {kind:?}", error.kind()).into()),
    }
    Ok(refused.is_some())
}
