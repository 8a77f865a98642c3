//! A lock of any kind whose acquires have no owner. Those of the scenarios have one, so they never share a call.

use std::time::Duration;

use leasehold_runtime::{AcquireError, Any, Guard, LockOptions};
use leasehold_tests::scenarios::Client;

use crate::client::MINUTE;

#[derive(Clone)]
pub(super) struct Lock(Client, leasehold_tests::lock::Lock);

pub(super) struct Hold(Client, Guard<Any>);

impl Lock {
    /// The same lock as [`Client::lock`].
    pub(super) fn of(client: &Client) -> Self {
        Self::named(client, "lock", LockOptions::default())
    }

    pub(super) fn named(client: &Client, name: &str, options: LockOptions) -> Self {
        Self(client.clone(), client.kind().lock(client.session(), name, options))
    }

    pub(super) fn client(&self) -> &Client {
        &self.0
    }

    pub(super) async fn try_acquire(&self) -> Result<Option<Hold>, AcquireError> {
        Ok(self.0.run(self.1.try_acquire()).await?.map(|guard| Hold(self.0.clone(), guard)))
    }

    pub(super) async fn acquire_within(&self, wait: Duration) -> Result<Hold, AcquireError> {
        Ok(Hold(self.0.clone(), self.0.run(self.1.acquire_within(wait)).await?))
    }

    pub(super) async fn acquire(&self) -> Hold {
        self.acquire_within(MINUTE).await.unwrap()
    }

    /// How many waiters Redis has for [`Client::lock`].
    pub(super) async fn waiters(&self) -> u64 {
        self.0.lock().queue().await.length
    }
}

impl Hold {
    pub(super) async fn release(self) {
        self.0.run(self.1.release()).await.unwrap();
    }
}
