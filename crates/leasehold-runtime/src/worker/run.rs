//! The loop of the worker, and the shutdown.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{mpsc, oneshot};

use super::cleanup::End;
use super::opening::Start;
use super::{JoinSet, checks, cleanup, grants, looks, opening, quarantine, renewals, watcher};
use crate::error::ShutdownError;
use crate::handle::{Core, Task};
use crate::state::{Job, Run};

/// Starts the worker, which opens the session.
pub(crate) fn start(
    core: Arc<Core>,
    tasks: mpsc::UnboundedReceiver<Task>,
    start: Start,
) -> std::io::Result<()> {
    if crate::simulation::is_running() {
        #[expect(clippy::disallowed_methods, reason = "a simulation has one runtime")]
        drop(tokio::spawn(crate::simulation::here(run(core, tasks, start))));
        return Ok(());
    }
    // The thread builds its runtime itself, because a runtime can't be dropped inside the caller's.
    let (built, outcome) = std::sync::mpsc::channel();
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            drop(built);
            runtime.block_on(run(core, tasks, start));
        }
        Err(error) => drop(built.send(error)),
    };
    std::thread::Builder::new().name("leasehold".to_owned()).spawn(run)?;
    outcome.recv().map_or(Ok(()), Err)
}

type ShutdownWaiter = oneshot::Sender<Result<(), ShutdownError>>;

struct Worker {
    core: Arc<Core>,
    /// Work that the worker's own tasks send back to it.
    own: mpsc::UnboundedReceiver<Task>,
    grants: grants::Grants,
    /// Renewals, and calls for waiters.
    running: JoinSet<()>,
    /// Each task ends an acquisition.
    cleanups: JoinSet<End>,
    /// Tasks for others. They are aborted when the worker stops.
    background: JoinSet<()>,
    /// How many cleanups have given up during a shutdown.
    given_up: usize,
}

async fn run(core: Arc<Core>, mut tasks: mpsc::UnboundedReceiver<Task>, start: Start) {
    let working = AssertUnwindSafe(work(core.clone(), &mut tasks, start));
    if working.catch_unwind().await.is_err() {
        core.abandon();
    }
}

async fn work(core: Arc<Core>, tasks: &mut mpsc::UnboundedReceiver<Task>, start: Start) {
    let (tasks_of_own, own) = mpsc::unbounded_channel();
    let grants = grants::Grants { core: core.clone(), tasks: tasks_of_own, pace: Arc::default() };
    let mut receiving = JoinSet::new();
    receiving.spawn(opening::run(grants.clone(), start));
    if core.has_quarantine() {
        receiving.spawn(quarantine::serve(core.clone()));
    }
    let mut worker = Worker {
        core,
        own,
        grants,
        running: JoinSet::new(),
        cleanups: JoinSet::new(),
        background: JoinSet::new(),
        given_up: 0,
    };
    worker.background.spawn(watcher::serve(worker.core.clone()));
    match worker.serve(tasks).await {
        Some((within, done)) => worker.shut_down(tasks, within, done).await,
        None => worker.finish(tasks, &mut Vec::new()).await,
    }
    // The inbox closes last, because grants may still be on their way.
    receiving.shutdown().await;
}

impl Worker {
    /// Runs until every handle is gone, or until a shutdown.
    async fn serve(
        &mut self,
        tasks: &mut mpsc::UnboundedReceiver<Task>,
    ) -> Option<(Duration, ShutdownWaiter)> {
        let core = self.core.clone();
        loop {
            tokio::select! {
                task = tasks.recv() => match task {
                    None => return None,
                    Some(Task::Shutdown { within, done }) => return Some((within, done)),
                    Some(task) => drop(self.start(task)),
                },
                Some(task) = self.own.recv() => drop(self.start(task)),
                due = core.schedule.due() => self.run_due(due),
                Some(_) = self.running.join_next() => {}
                Some(_) = self.cleanups.join_next() => {}
                Some(_) = self.background.join_next() => {}
            }
        }
    }

    /// Starts a task. If it is a shutdown, returns its caller.
    fn start(&mut self, task: Task) -> Option<ShutdownWaiter> {
        let core = self.core.clone();
        match task {
            Task::End { plan, calls, cleanup } => {
                self.cleanups.spawn(cleanup::end(core, plan, calls, cleanup));
            }
            Task::Leave(registration) => {
                self.running.spawn(looks::leave(core, registration));
            }
            Task::Claim { plan, token } => {
                self.running.spawn(grants::claim(self.grants.clone(), plan, token));
            }
            Task::Run(task) => {
                self.background.spawn(task);
            }
            Task::Finish(task) => {
                self.running.spawn(task);
            }
            Task::Shutdown { done, .. } => return Some(done),
        }
        None
    }

    fn run_due(&mut self, due: Vec<Run>) {
        let mut holds = Vec::new();
        for run in due {
            match run.job.clone() {
                Job::Renew(uuid) => {
                    self.grants.release_if_forfeited(uuid);
                    holds.push((uuid, run));
                }
                Job::Check(key) => {
                    self.running.spawn(checks::check(self.grants.clone(), key, run));
                }
                Job::CheckAll(key) => {
                    self.running.spawn(checks::check_all(self.grants.clone(), key, run));
                }
                Job::Look(key) => {
                    self.running.spawn(looks::look(self.grants.clone(), key, run));
                }
            }
        }
        for batch in renewals::batches(&self.core, holds) {
            self.running.spawn(renewals::renew(self.core.clone(), batch));
        }
    }

    /// I20: ends everything, in at most `within`. What is not answered by then ends with its lease.
    async fn shut_down(
        &mut self,
        tasks: &mut mpsc::UnboundedReceiver<Task>,
        within: Duration,
        done: ShutdownWaiter,
    ) {
        // The background tasks end first, so that none of them acquires anything any more.
        self.background.shutdown().await;
        let core = self.core.clone();
        for (plan, calls, cleanup) in core.acquisitions.close() {
            self.start(Task::End { plan, calls, cleanup });
        }
        for registration in core.topics.close() {
            self.start(Task::Leave(registration));
        }
        let mut waiting = vec![done];
        drop(tokio::time::timeout(within, self.finish(tasks, &mut waiting)).await);
        let unanswered = self.given_up + core.acquisitions.len();
        core.acquisitions.abandon(); // Work that has not stopped by now keeps its lock until the lease ends.
        while let Ok(task) = tasks.try_recv() {
            if let Task::Shutdown { done, .. } = task {
                waiting.push(done);
            }
        }
        let result = if unanswered == 0 { Ok(()) } else { Err(ShutdownError { unanswered }) };
        for done in waiting {
            drop(done.send(result.clone()));
        }
    }

    /// Finishes what is under way, and what arrives meanwhile. A release that a user has begun is waited for too: if
    /// its future is dropped, the worker has to go on with it.
    async fn finish(
        &mut self,
        tasks: &mut mpsc::UnboundedReceiver<Task>,
        waiting: &mut Vec<ShutdownWaiter>,
    ) {
        let core = self.core.clone();
        loop {
            let idle = self.cleanups.is_empty() && self.running.is_empty();
            let task = tokio::select! {
                biased;
                Some(task) = tasks.recv() => task,
                Some(task) = self.own.recv() => task,
                Some(end) = self.cleanups.join_next() => {
                    self.given_up += usize::from(!matches!(end, Ok(End::Certain)));
                    continue;
                }
                Some(_) = self.running.join_next() => continue,
                () = core.acquisitions.all_ended(), if idle => return,
                // Holds that the shutdown has spared are still renewed.
                due = core.schedule.due() => {
                    self.run_due(due);
                    continue;
                }
            };
            if !matches!(task, Task::Run(_) | Task::Claim { .. }) {
                waiting.extend(self.start(task));
            }
        }
    }
}
