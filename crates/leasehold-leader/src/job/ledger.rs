//! What a job keeps in Redis: its record, and a latch for each tick.
//!
//! A tick was begun if its latch is armed, and is done if its latch is open. The latch decides, and is always written
//! before the record. Every release decides by it, and abandons an unfinished tick that has none (I23).
//!
//! Thousands of jobs may be due at once, and their calls would time out behind each other. So a running job first gets a
//! permit. One permit covers a whole step, such as beginning a run: if the job waited between arming a latch and starting the
//! work, a shutdown would turn that first run into a repeat.

use futures_util::future::try_join_all;
use leasehold_lua::job::{self, NEVER, Record, Run};
use leasehold_lua::latch::{self, ArmReply, CountReply, Counter, LookReply};
use leasehold_lua::{Call, LatchKeys, ObjectName, Reply};
use leasehold_runtime::{BackendError, Name, Session, engine};

use super::rules::latch_life_ms;
use crate::schedule::Schedule;

#[derive(Debug, Clone)]
pub(super) struct Ledger {
    pub(super) session: Session,
    pub(super) name: Name,
    pub(super) schedule: Schedule,
}

/// The record after a write.
pub(super) enum Write {
    Done(Record),
    /// The record had changed since it was read, so the write did nothing.
    Overtaken(Record),
}

impl Ledger {
    /// The permit for a step that needs no lock.
    pub(super) async fn watcher_permit(&self) -> impl Send + use<> {
        self.permit(false).await
    }

    /// The permit for a step of the lock's holder, which has priority.
    pub(super) async fn holder_permit(&self) -> impl Send + use<> {
        self.permit(true).await
    }

    pub(super) async fn read(&self) -> Result<Record, BackendError> {
        self.record(job::read(self.object())).await
    }

    /// Reads the record, and marks the tick `awaited_ms` as due if it has come.
    pub(super) async fn look(&self, awaited_ms: u64) -> Result<Record, BackendError> {
        let following_ms = self.schedule.around(awaited_ms).1;
        self.record(job::look(self.object(), awaited_ms.min(NEVER), following_ms.min(NEVER))).await
    }

    /// Stores `run`, unless the record has changed since `before`. With `ends`, the server's time is stored as its end.
    pub(super) async fn write(
        &self,
        before: &Record,
        run: Run,
        ends: bool,
    ) -> Result<Write, BackendError> {
        let version = engine::new_id();
        let after =
            self.record(job::write(self.object(), &before.version, &version, run, ends)).await?;
        let is_ours = after.version == version.as_bytes();
        Ok(if is_ours { Write::Done(after) } else { Write::Overtaken(after) })
    }

    pub(super) async fn latches(&self, ticks: &[u64]) -> Result<Vec<LookReply>, BackendError> {
        try_join_all(ticks.iter().copied().map(|tick_ms| self.latch(tick_ms))).await
    }

    /// Arms the latch of a tick, unless it is armed or open. Returns its generation.
    pub(super) async fn arm(&self, tick_ms: u64) -> Result<u64, BackendError> {
        let life_ms = latch_life_ms(tick_ms, self.schedule.around(tick_ms).1);
        let call = latch::arm(&self.keys(tick_ms), &engine::new_id(), 1, life_ms);
        Ok(ArmReply::decode(&self.ask(call).await?)?.generation)
    }

    /// Marks a tick as done by opening its latch, so that no process begins it again.
    pub(super) async fn mark_done(&self, tick_ms: u64) -> Result<(), BackendError> {
        loop {
            let generation = self.arm(tick_ms).await?; // Redis may have lost it.
            let call = latch::count_down(&self.keys(tick_ms), generation, Counter::Named(b"done"));
            if let (CountReply::Counted { .. }, _) = CountReply::decode(&self.ask(call).await?)? {
                return Ok(());
            }
        }
    }

    pub(super) async fn keep_alive(&self, tick_ms: u64) -> Result<(), BackendError> {
        self.ask(latch::keep_alive(&self.keys(tick_ms))).await.map(drop)
    }

    async fn permit(&self, holds_lock: bool) -> impl Send + use<> {
        let call = job::read(self.object());
        let key = call.keys.iter().next().unwrap_or_default();
        Box::pin(engine::periodic_job_permit(&self.session, key, holds_lock)).await
    }

    async fn latch(&self, tick_ms: u64) -> Result<LookReply, BackendError> {
        Ok(LookReply::decode(&self.ask(latch::look(&self.keys(tick_ms))).await?)?)
    }

    async fn record(&self, call: Call) -> Result<Record, BackendError> {
        Ok(Record::decode(&self.ask(call).await?)?)
    }

    /// Unlike the methods of a `Latch`, this also works while the session is being shut down.
    async fn ask(&self, call: Call) -> Result<Reply, BackendError> {
        Box::pin(engine::ask(&self.session, |_| call)).await
    }

    fn object(&self) -> ObjectName<'_> {
        let (prefix, group) = (self.session.prefix(), self.name.group());
        ObjectName { prefix, kind: job::KIND, group, name: self.name.as_bytes() }
    }

    fn keys(&self, tick_ms: u64) -> LatchKeys {
        let name = latch_name(&self.name, tick_ms);
        LatchKeys::new(ObjectName { kind: "latch", name: &name, ..self.object() })
    }
}

/// The name of a tick's latch, without the hash tag, which is that of the job.
pub(super) fn latch_name(job: &Name, tick_ms: u64) -> Vec<u8> {
    [job.as_bytes(), format!("@{tick_ms}").as_bytes()].concat()
}
