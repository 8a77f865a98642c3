//! Runs a role or a job for a while. To the checker, work that runs is a hold of the mutex of the same name.

use std::sync::Arc;
use std::time::Duration;

use leasehold_leader::{FencingToken, Job, Role, Schedule, Term, Tick};
use leasehold_lua::Share;
use tokio::time::{Instant, sleep, timeout};

use super::Client;
use crate::checker::{Checker, Grant, Hold};
use crate::lock_state::LOCK;
use crate::log::log;
use crate::process::Process;
use crate::world::World;

/// After a suspend, a session notices within a second that a lease has ended.
const WAKING: Duration = Duration::from_millis(1_002);

/// Work of a leader or a job. It exists until it ends or is dropped.
#[derive(Debug)]
struct Work {
    process: Process,
    frozen_before: Duration,
    checker: Checker,
}

/// Roles and jobs do not promise to stop the work of a frozen or suspended process in time.
impl Hold for Work {
    fn is_held(&self) -> bool {
        let is_waking = !self.checker.suspended_since(Instant::now() - WAKING).is_zero();
        !is_waking && !self.process.is_frozen() && self.process.time_frozen() == self.frozen_before
    }
}

impl Client {
    pub(super) async fn use_role(&mut self) {
        let request = self.draw_request();
        let role = Role::with_options(&self.sessions[0], LOCK, request.options);
        let (role, label) = (role.expect("legal options"), &request.label);
        let (limit, span) = (self.up_to(10_000), self.draw_work());
        log!(self.world, "{label}: stands for the role for up to {limit:?}");
        let lead = |term: Term| work(&self.world, &self.process, label, term.fencing_token(), span);
        let ended = timeout(limit, role.run(lead)).await;
        log!(self.world, "{label}: gives up the role: {ended:?}");
        self.world.checker.gave_up(label);
    }

    pub(super) async fn use_job(&mut self) {
        let request = self.draw_request();
        let schedule = Schedule::every(Duration::from_secs(1));
        let job = Job::with_options(&self.sessions[0], LOCK, schedule, request.options);
        let (job, label) = (job.expect("legal options"), &request.label);
        let (limit, span) = (self.up_to(10_000), self.draw_work());
        let (world, process) = (&self.world, &self.process);
        log!(world, "{label}: takes part in the job for {limit:?}");
        let run = |tick: Tick| async move {
            log!(world, "{label}: begins {tick:?}");
            world.read(|data, _| world.checker.tick_begun(label, &tick, data));
            work(world, process, label, tick.fencing_token(), span).await;
            // A fixed lease may end before the job has recorded the run.
            if !request.is_fixed {
                world.checker.tick_completed(label, &tick);
            }
        };
        let ended = timeout(limit, job.run(run)).await;
        log!(world, "{label}: leaves the job: {ended:?}");
        world.checker.gave_up(label);
    }

    fn draw_work(&mut self) -> Duration {
        self.one_of(&[50, 50, 1_000, 5_000]).mul_f64(self.random.f64())
    }
}

async fn work(world: &World, process: &Process, label: &str, token: FencingToken, span: Duration) {
    let token = token.get();
    log!(world, "{label}: works for {span:?} with token {token}");
    let (frozen_before, checker) = (process.time_frozen(), world.checker.clone());
    let work = Arc::new(Work { process: process.clone(), frozen_before, checker });
    let guard = Arc::downgrade(&work);
    let (label, owner) = (label.to_owned(), format!("{label} with {token}"));
    let grant = Grant { label, owner, share: Share::Exclusive, token: Some(token), guard };
    world.checker.granted(&grant);
    sleep(span).await;
    log!(world, "{}: has finished its work", grant.label);
}
