//! A mutex on a master with two replicas.

use std::time::Duration;

use leasehold::{LockOptions, Mutex, Session};

use crate::load::Lock;

const LEASE: Duration = Duration::from_secs(10);

pub struct Replicated<const HAS_QUARANTINE: bool, const REPLICAS: u32>(Mutex);

impl<const HAS_QUARANTINE: bool, const REPLICAS: u32> Lock
    for Replicated<HAS_QUARANTINE, REPLICAS>
{
    type Client = Session;

    async fn connect(url: &str) -> Session {
        let builder = Session::builder(url).expect("a URL");
        let builder = if HAS_QUARANTINE { builder.quarantine(3, LEASE) } else { builder };
        builder.connect().await.expect("a server")
    }

    fn new(session: &Session, name: &str) -> Self {
        let options =
            LockOptions::default().lease(LEASE).wait_forever().wait_replicas(REPLICAS, LEASE / 2);
        Self(Mutex::with_options(session, name, options).expect("a valid lock"))
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let guard = self.0.acquire().await.expect("a lock");
        work.await;
        guard.release().await.expect("it is still held");
    }
}
