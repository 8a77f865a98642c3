//! Makes one request through the API of its primitive.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use leasehold_fair_lock::FairLock;
use leasehold_latch::{Latch, LatchError};
use leasehold_leader::{Job, Role, Schedule};
use leasehold_multi_lock::{MultiLock, QuorumLock, QuorumOptions};
use leasehold_mutex::Mutex;
use leasehold_runtime::engine::Lockable;
use leasehold_runtime::{AcquireError, LockOptions, Session};
use leasehold_rwlock::RwLock;
use leasehold_semaphore::Semaphore;
use tokio::sync::Notify;

use super::record::Outcome;
use super::workload::{Group, Lock, Patience};

/// Long enough for several of the longest round trips.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Longer than any run.
const UNLIMITED: Duration = Duration::from_secs(3_600);

const LEGAL: &str = "legal options";

/// Owns a guard, and releases it when it is awaited.
type Release = BoxFuture<'static, ()>;

pub(super) struct Request<'a> {
    /// One for each server.
    pub(super) sessions: &'a [Session],
    pub(super) group: &'a Group,
    pub(super) id: u64,
    pub(super) max_wait: Option<Duration>,
}

/// Tries or waits. The locks have these methods in common, but no trait.
macro_rules! acquire {
    ($request:expr, $lock:expr) => {{
        let lock = $lock;
        let guard = match $request.group.patience == Patience::Try {
            true => lock.try_acquire().await?.ok_or(Outcome::Refused)?,
            false => lock.acquire().await?,
        };
        Ok(async move { drop(guard.release().await) }.boxed())
    }};
}

impl Request<'_> {
    /// Does what precedes the request itself.
    pub(super) async fn prepare(&self) {
        let Lock::SecondChoice { busy } = self.group.lock else { return };
        let first_choice = self.multi_lock(2, shared_name(busy));
        if let Ok(Some(guard)) = first_choice.try_acquire().boxed().await {
            drop(guard.release().boxed().await);
        }
    }

    pub(super) fn acquire(&self) -> BoxFuture<'_, Result<Release, Outcome>> {
        let session = &self.sessions[0];
        let name = self.name();
        let options = self.options();
        let member = match self.group.lock {
            Lock::Mutex => Mutex::with_options(session, name, options).map(|it| it.member()),
            Lock::Fair => FairLock::with_options(session, name, options).map(|it| it.member()),
            Lock::Read => RwLock::with_options(session, name, options).map(|it| it.read().member()),
            Lock::Write => {
                RwLock::with_options(session, name, options).map(|it| it.write().member())
            }
            Lock::Semaphore { limit } => {
                Semaphore::with_options(session, name, limit, options).map(|it| it.member())
            }
            Lock::Multi { members } => return self.acquire_all(members).boxed(),
            Lock::SecondChoice { .. } => return self.acquire_all(2).boxed(),
            Lock::Quorum => return self.acquire_quorum().boxed(),
            Lock::Latch => return self.pass_latch().boxed(),
            Lock::Role => return self.lead().boxed(),
            Lock::Job => return self.begin_tick().boxed(),
        };
        let member = member.expect(LEGAL);
        async move { acquire!(self, member.request()) }.boxed()
    }

    async fn acquire_all(&self, members: u32) -> Result<Release, Outcome> {
        acquire!(self, self.multi_lock(members, self.name()))
    }

    async fn acquire_quorum(&self) -> Result<Release, Outcome> {
        let options = QuorumOptions::default()
            .node_timeout(NODE_TIMEOUT)
            .max_wait(self.max_wait.unwrap_or(UNLIMITED));
        acquire!(self, QuorumLock::with_options(self.sessions, self.name(), options).expect(LEGAL))
    }

    async fn pass_latch(&self) -> Result<Release, Outcome> {
        let latch = Latch::new(&self.sessions[0], self.name()).expect(LEGAL);
        latch.arm(1).await?;
        tokio::try_join!(latch.wait(), latch.count_down())?;
        Ok(async {}.boxed())
    }

    async fn lead(&self) -> Result<Release, Outcome> {
        let role = Role::new(&self.sessions[0], self.name()).expect(LEGAL);
        role.run(|_| async {}).await.map_err(|error| Outcome::Failed(error.to_string()))?;
        Ok(async {}.boxed())
    }

    async fn begin_tick(&self) -> Result<Release, Outcome> {
        let schedule = Schedule::every(Duration::from_secs(1));
        let job = Job::new(&self.sessions[0], self.name(), schedule).expect(LEGAL);
        let begun = Notify::new();
        tokio::select! {
            biased;
            ended = job.run(|_| async { begun.notify_one() }) => Err(Outcome::Failed(format!("{ended:?}"))),
            () = begun.notified() => Ok(async {}.boxed()),
        }
    }

    /// The other members are free, and sort before `last`.
    fn multi_lock(&self, members: u32, last: String) -> MultiLock {
        let names = (1..members).map(|number| format!("member-{}-{number}", self.id)).chain([last]);
        let mutex =
            |name| Mutex::with_options(&self.sessions[0], name, self.options()).expect(LEGAL);
        MultiLock::all(names.map(mutex)).max_wait(self.max_wait.unwrap_or(UNLIMITED))
    }

    fn name(&self) -> String {
        self.group.shared.map_or_else(|| format!("own-{}", self.id), shared_name)
    }

    fn options(&self) -> LockOptions {
        let mut options = match self.max_wait {
            Some(wait) => LockOptions::default().max_wait(wait),
            None => LockOptions::default().wait_forever(),
        };
        if let Some(max_waiters) = self.group.max_waiters {
            options = options.max_waiters(max_waiters);
        }
        if self.group.has_labels {
            options = options.label(format!("request {}", self.id));
        }
        options
    }
}

fn shared_name(number: usize) -> String {
    format!("shared-{number}")
}

impl From<AcquireError> for Outcome {
    fn from(error: AcquireError) -> Self {
        if matches!(error, AcquireError::Saturated { .. }) {
            Self::Refused
        } else if matches!(error, AcquireError::TimedOut { .. }) {
            Self::TimedOut
        } else {
            Self::Failed(error.to_string())
        }
    }
}

impl From<LatchError> for Outcome {
    fn from(error: LatchError) -> Self {
        Self::Failed(error.to_string())
    }
}
