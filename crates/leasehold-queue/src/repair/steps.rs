//! One repair: its lock, its calls and its progress.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use leasehold_fair_lock::{FairLockGuard, Held};
use leasehold_lua::queue::LOCK;
use leasehold_lua::queue::repair::{INTERRUPTED, JobPage, NOT_PAUSED, START, ScannedJob, Steps};
use leasehold_lua::{Call, DecodeError, Reply, trial};
use leasehold_runtime::engine::Spec;
use leasehold_runtime::engine::masters::Master;
use leasehold_runtime::{AcquireError, BackendError, BackendErrorKind, Name, Request};

use super::inventory::{Identity, identity_of};
use super::report::{RepairError, RepairEvent};
use crate::queue::JobQueue;

/// I18: one call names at most this many jobs.
pub(super) const MAX_JOBS_PER_STEP: usize = 128;

/// A cursor means nothing to another server, or after a restart. The scan then misses jobs without an error. So each scan
/// runs twice, and one such event can spoil only one pass.
pub(super) const PASSES: u32 = 2;

/// Names among the locks of the queue's keys. They are not UTF-8, so no key has them.
const LOCK_NAME: &[u8] = b"\xffrepair";
pub(super) const UNUSED_NAME: &[u8] = b"\xffunused";

pub(super) struct Repair<'a> {
    pub(super) queue: &'a JobQueue,
    pub(super) steps: Steps,
    pub(super) report: &'a mut (dyn FnMut(RepairEvent<'_>) + Send),
    pub(super) checked: u64,
    pub(super) restored: u64,
    /// How often it has slept for running jobs.
    pub(super) polls: u32,
    has_moved_jobs: bool,
}

impl<'a> Repair<'a> {
    pub(super) async fn begin(
        queue: &'a JobQueue,
        report: &'a mut (dyn FnMut(RepairEvent<'_>) + Send),
    ) -> Result<(Self, FairLockGuard), RepairError> {
        try_usual_commands(queue).await?;
        let lock = Arc::new(lock_of(queue, LOCK_NAME)?);
        let request = Request::<Held>::new(&queue.shared.session, lock.clone());
        let guard = request.try_acquire().await?.ok_or(RepairError::Busy)?;
        let steps = Steps::new(&queue.shared.calls, lock.keys(), guard.fencing_token().get());
        let repair =
            Self { queue, steps, report, checked: 0, restored: 0, polls: 0, has_moved_jobs: false };
        Ok((repair, guard))
    }

    pub(super) async fn try_scan(&mut self) -> Result<(), RepairError> {
        needs("hscan", self.step(|steps| steps.scan(START, false), JobPage::decode).await).map(drop)
    }

    /// Sends the next step, and decodes its reply.
    pub(super) async fn step<T>(
        &mut self,
        call: impl FnOnce(&mut Steps) -> Call,
        decode: fn(&Reply) -> Result<T, DecodeError>,
    ) -> Result<T, RepairError> {
        let call = call(&mut self.steps);
        let reply = self.queue.ask(|_| call).await?;
        check_refusal(&reply)?;
        self.report_progress();
        Ok(decode(&reply).map_err(BackendError::from)?)
    }

    /// Visits `all` stored jobs, or else the stranded jobs and the dead letters. Each comes several times.
    pub(super) async fn scan(
        &mut self,
        all: bool,
        mut visit: impl FnMut(ScannedJob) -> ControlFlow<()>,
    ) -> Result<(), RepairError> {
        let mut cursor = START.to_owned();
        let mut passes = 0;
        while passes < PASSES {
            let page = self.step(|steps| steps.scan(&cursor, all), JobPage::decode).await?;
            self.checked += page.read;
            if page.jobs.into_iter().try_for_each(&mut visit).is_break() {
                break;
            }
            cursor = page.cursor;
            passes += u32::from(cursor == START);
        }
        Ok(())
    }

    /// Those of the `jobs` that the queue's own master doesn't store.
    pub(super) async fn missing_at_owner(
        &mut self,
        mut jobs: BTreeSet<Identity>,
    ) -> Result<BTreeSet<Identity>, RepairError> {
        if !jobs.is_empty() {
            self.scan(true, |job| {
                jobs.remove(&identity_of(&job));
                if jobs.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })
            .await?;
        }
        Ok(jobs)
    }

    pub(super) fn report_progress(&mut self) {
        (self.report)(RepairEvent::Progress { checked: self.checked, restored: self.restored });
    }

    pub(super) fn note_move(&mut self) {
        if !std::mem::replace(&mut self.has_moved_jobs, true) {
            (self.report)(RepairEvent::PauseExtended);
        }
    }
}

/// A missing permission would stop a script halfway. Other refusals, as of a replica, come again at the first write.
async fn try_usual_commands(queue: &JobQueue) -> Result<(), RepairError> {
    const OF_OTHER_PRIMITIVES: [&str; 3] = ["GET", "ZCOUNT", "ZRANGEBYSCORE"];
    let unused = lock_of(queue, UNUSED_NAME)?;
    let reply = queue.ask(|_| trial::commands(unused.keys())).await?;
    for (command, error) in trial::refused_commands(&reply) {
        let is_denied =
            error.contains("no permissions") || error.contains("can't run this command");
        if is_denied && !OF_OTHER_PRIMITIVES.contains(&&*command) {
            return Err(RepairError::NoPermission { command: command.to_lowercase() });
        }
    }
    Ok(())
}

/// A lock in the queue's group, which can be acquired on a full server.
pub(super) fn lock_of(queue: &JobQueue, name: &[u8]) -> Result<Spec, AcquireError> {
    let shared = &queue.shared;
    let name = Name::in_group(shared.name.as_bytes(), name);
    Ok(Spec::new(&LOCK, shared.session.prefix(), name, shared.lock.clone())?)
}

pub(super) fn owner_of(queue: &JobQueue) -> Master {
    Master::of(&queue.shared.session, queue.shared.calls.first_key())
}

pub(super) fn check_refusal(reply: &Reply) -> Result<(), RepairError> {
    if *reply == NOT_PAUSED {
        return Err(RepairError::NotPaused);
    }
    if *reply == INTERRUPTED { Err(RepairError::Interrupted) } else { Ok(()) }
}

/// Names the permission if Redis has refused the trial of a `command`. Its own errors often don't.
pub(super) fn needs<T>(
    command: &str,
    tried: Result<T, impl Into<RepairError>>,
) -> Result<T, RepairError> {
    match tried.map_err(Into::into) {
        Err(RepairError::Backend(error)) if error.kind() == BackendErrorKind::NoPermission => {
            Err(RepairError::NoPermission { command: command.into() })
        }
        tried => tried,
    }
}
