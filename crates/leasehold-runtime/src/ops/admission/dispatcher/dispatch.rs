//! One call that the [`Dispatcher`] sends: awaits its reply, times it, and tells the controller.

use std::convert::Infallible;
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::MaybeDone;
use tokio::sync::oneshot;

use super::{Dispatcher, ReplyTo};
use crate::backend::Pace;
use crate::clock::{Moment, now, sleep_until};
use crate::handle::SessionHandle;
use crate::ops::admission::call::{AcquireCall, copy_refusal};
use crate::ops::admission::controller::{Id, LatencySample, MAX_QUEUEING_DELAY, Permit, Verdict};
use crate::ops::admission::report::report_throttling;
use crate::ops::ask::Entered;
use crate::ops::ask_all::AskedAll;
use crate::ops::timeout_error::health;
use crate::ops::uncollected::expire_unless_collected;
use crate::ops::wait::Wait;
use crate::tokio_quirks::was_blocked;

/// The call of a dropped future has timed out if the server answers nothing for this long.
const MAX_SILENCE: Duration = Duration::from_millis(500);

/// The time for which a blocked thread has kept a task from running.
struct Gaps {
    awake_until: Moment,
    total: Duration,
}

impl Gaps {
    /// Call this every [`MAX_QUEUEING_DELAY`].
    fn wake(&mut self) {
        let at = now();
        if was_blocked(self.awake_until, MAX_QUEUEING_DELAY) {
            self.total += at.since(self.awake_until);
        }
        self.awake_until = at;
    }
}

pub(super) struct Dispatch {
    pub(super) dispatcher: Arc<Dispatcher>,
    pub(super) id: Id,
    pub(super) permit: Permit,
    pub(super) session: SessionHandle,
    pub(super) call: AcquireCall,
    pub(super) wait: Wait,
}

impl Dispatch {
    pub(super) async fn run_own_call(self, mut reply_to: ReplyTo) {
        if let Some(asked) = self.send(reply_to.closed()).await {
            drop(reply_to.send(asked));
        }
    }

    /// Takes a shared place, and keeps it until it is granted or a waiter leaves with it.
    pub(super) async fn run_place(self, mut assigned: MaybeDone<oneshot::Receiver<ReplyTo>>) {
        let abandoned = async {
            (&mut assigned).await;
            if let Some(Ok(reply_to)) = Pin::new(&mut assigned).output_mut() {
                reply_to.closed().await;
            }
        };
        let Some(mut asked) = self.send(abandoned).await else { return };
        if let Ok([entered]) = asked.as_deref_mut() {
            let decided = tokio::select! {
                biased;
                () = &mut assigned => Ok(()),
                decided = entered.granted(self.unlimited_wait()) => decided,
            };
            asked = decided.and(asked);
        }
        self.decided(asked.is_ok());
        (&mut assigned).await;
        if let Some(Ok(reply_to)) = Pin::new(&mut assigned).take_output() {
            if let Ok([Entered { grant: Some(state), .. }]) = asked.as_deref() {
                expire_unless_collected(&self.session.core, state);
            }
            drop(reply_to.send(asked));
        }
    }

    /// Sends the call, and reports its answer to the controller. Returns `None` if there is still no answer one
    /// response timeout after `abandoned` resolves. The call counts as in flight until then. Otherwise waiters that
    /// give up would make room for more calls to an overloaded server.
    async fn send(&self, abandoned: impl Future<Output = ()>) -> Option<AskedAll> {
        let core = &self.session.core;
        let mut is_abandoned = false;
        let sent = now();
        let given_up = async {
            abandoned.await;
            is_abandoned = true;
            let end = now().plus(core.settings.timeouts.response);
            sleep_until(sent.plus(MAX_SILENCE).min(end)).await;
            if health(core, self.call.spec()).silence() >= MAX_SILENCE {
                self.timed_out();
            }
            sleep_until(end).await;
        };
        let mut gaps = Gaps { awake_until: sent, total: Duration::ZERO };
        let asked = tokio::select! {
            biased;
            asked = self.call.send(&self.session, self.unlimited_wait()) => Some(asked),
            () = given_up => None,
            never = self.heartbeat(&mut gaps) => match never {},
        };
        let cancels_wait = core.permits.cancels_wait(self.call.spec().key());
        let (latency, local_wait) = (now().since(sent), sent.since(self.wait.began));
        let verdict = asked.as_ref().map_or(Verdict::Failed, |it| self.call.verdict(core, it));
        // A caller still accepts a grant in the grace period after its wait.
        let is_futile = is_abandoned || (self.wait.until.passed() && verdict != Verdict::Granted);
        let server = health(core, self.call.spec());
        let pace = match verdict {
            // A missing reply usually shows an outage. After slow replies, it shows that the backlog has outgrown the timeout.
            Verdict::Failed if server.is_strained() => server.pace(latency),
            Verdict::Failed => Pace::Timely,
            // The latency includes the attempts that have timed out, as in a stall.
            Verdict::Granted | Verdict::Queued | Verdict::Busy | Verdict::QueueFull { .. } => {
                server.pace(latency.min(server.recent_round_trip()))
            }
        };
        gaps.wake();
        // A flood of requests often makes the runtime late too. That must not hide a saturation.
        let is_server_slow =
            server.is_loaded() || (pace == Pace::Saturated && gaps.total < latency / 2);
        let sample = LatencySample {
            permit: self.permit,
            latency,
            was_blocked: !gaps.total.is_zero() && !is_server_slow,
            futile_wait: is_futile.then_some(local_wait),
            cancels_wait,
            pace,
        };
        self.answered(asked.as_ref(), verdict, sample);
        asked
    }

    /// Records the `gaps` in which this task could not run, to distinguish a blocked thread from a slow server. Also
    /// notifies the controller if the call outlasts its permit's stall timeout, or the length of a whole wait.
    async fn heartbeat(&self, gaps: &mut Gaps) -> Infallible {
        let end = now().plus(self.session.core.settings.timeouts.response);
        let mut stalls_at = self.permit.stall_timeout().map(|timeout| now().plus(timeout));
        // A very short wait says nothing about Redis.
        let whole_wait = self.wait.until.since(self.wait.began);
        let mut times_out_at = (whole_wait > MAX_QUEUEING_DELAY).then(|| now().plus(whole_wait));
        while !end.passed() {
            gaps.wake();
            let has_passed = |at: &mut Moment| gaps.total.is_zero() && at.passed();
            if times_out_at.take_if(has_passed).is_some() {
                self.timed_out();
            }
            if stalls_at.take_if(has_passed).is_some() {
                self.dispatcher.table.lock().controller.stalled();
            }
            sleep_until(gaps.awake_until.plus(MAX_QUEUEING_DELAY)).await;
        }
        pending().await
    }

    /// A try is left to the circuit breaker.
    fn timed_out(&self) {
        if self.wait.queues {
            self.dispatcher.update(|table| table.controller.timed_out(&self.id));
        }
    }

    /// The wait without its deadline, because each waiter enforces its own timeout.
    fn unlimited_wait(&self) -> Wait {
        Wait { until: Moment::NEVER, ..self.wait }
    }

    fn answered(&self, asked: Option<&AskedAll>, verdict: Verdict, sample: LatencySample) {
        let mut table = self.dispatcher.table.lock();
        let is_open = self.session.core.topology.opening.is_open();
        let mut refused = Vec::new();
        for waiter in table.controller.answered(&self.id, verdict, sample, is_open) {
            refused.extend(table.waiters.remove(&waiter));
        }
        if table.controller.has_step() {
            // The future of a queued place stays pending, so the task needs a wake-up to start the next step.
            self.dispatcher.changed.notify_one();
        }
        drop(table);
        let Some(refusal) = asked.filter(|_| !refused.is_empty()) else { return };
        report_throttling(&self.session, self.call.spec());
        for waiter in refused {
            drop(waiter.reply_to.send(copy_refusal(refusal)));
        }
    }

    fn decided(&self, is_granted: bool) {
        let mut table = self.dispatcher.table.lock();
        if let Some(waiter) = table.controller.decided(&self.id, is_granted)
            && let Some(waiter) = table.waiters.remove(&waiter)
        {
            table.assign(self.id.number, waiter);
        }
    }
}
