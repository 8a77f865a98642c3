//! One call that the dispatcher sends: for a single waiter, or to take a shared place. Its reply and its latency go to the controller.
//!
//! If the grant of a place needs another call (for the gate, for replicas or for a fixed lease), that call is made before
//! the waiter is chosen: the oldest waiter would often be dropped meanwhile. If the call fails, the waiter goes on as if
//! it had made the call itself.

use std::convert::Infallible;
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{MaybeDone, join};
use tokio::sync::oneshot;

use super::gaps::GapWatch;
use super::{Dispatcher, ReplyTo};
use crate::backend::Pace;
use crate::clock::{Moment, now, sleep_until};
use crate::handle::SessionHandle;
use crate::ops::admission::call::{AcquireCall, copy_refusal};
use crate::ops::admission::controller::{
    Bounds, Id, LatencySample, MAX_QUEUEING_DELAY, Permit, Verdict,
};
use crate::ops::admission::fast_path::bounds;
use crate::ops::admission::report::report_throttling;
use crate::ops::ask::Entered;
use crate::ops::ask_all::AskedAll;
use crate::ops::timeout_error::health;
use crate::ops::uncollected::expire_unless_collected;
use crate::ops::wait::Wait;

/// The call of a dropped future has timed out if the server answers nothing for this long.
const MAX_SILENCE: Duration = Duration::from_millis(500);

/// If a server that is slow for another cause grants a call at once, only a longer backlog of cancellations counts. Otherwise a
/// narrow window would sustain itself there: the callers that it makes give up need cancellations too.
const MAX_HARMLESS_CANCELS: usize = 1024;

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
        let gaps = self.dispatcher.gaps.watch();
        let asked = tokio::select! {
            biased;
            asked = self.call.send(&self.session, self.unlimited_wait()) => Some(asked),
            () = given_up => None,
            never = self.report_delays(sent, &gaps) => match never {},
        };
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
        let key = self.call.spec().key();
        let shows_load = pace != Pace::Timely && server.is_busy();
        let cancels_wait = match verdict == Verdict::Granted && pace == Pace::Excused && !shows_load
        {
            true => core.permits.count_cancels(key) > MAX_HARMLESS_CANCELS,
            false => core.permits.cancels_wait(key),
        };
        let blocked = gaps.total();
        // A flood of requests often makes the runtime late too. That must not hide a saturation.
        let is_server_slow =
            server.is_loaded() || (pace == Pace::Saturated && blocked < latency / 2);
        let sample = LatencySample {
            permit: self.permit,
            latency,
            was_blocked: !blocked.is_zero() && !is_server_slow,
            futile_wait: is_futile.then_some(local_wait),
            cancels_wait,
            pace,
            shows_load,
            shows_standing_queue: server.has_standing_queue(),
        };
        self.answered(asked.as_ref(), verdict, sample, bounds(core, &server));
        asked
    }

    /// Notifies the controller if the call outlasts its permit's stall timeout, or the length of a whole wait. After a blocked
    /// thread, neither shows anything.
    async fn report_delays(&self, sent: Moment, gaps: &GapWatch<'_>) -> Infallible {
        let response = self.session.core.settings.timeouts.response;
        let outlasts = async |time: Option<Duration>| {
            let Some(time) = time.filter(|time| *time < response) else { return false };
            sleep_until(sent.plus(time)).await;
            gaps.total().is_zero()
        };
        let stall = async {
            if outlasts(self.permit.stall_timeout()).await {
                self.dispatcher.table.lock().controller.stalled();
            }
        };
        let timeout = async {
            // A very short wait says nothing about Redis.
            let whole_wait = self.wait.until.since(self.wait.began);
            if outlasts((whole_wait > MAX_QUEUEING_DELAY).then_some(whole_wait)).await {
                self.timed_out();
            }
        };
        join(stall, timeout).await;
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

    fn answered(
        &self,
        asked: Option<&AskedAll>,
        verdict: Verdict,
        sample: LatencySample,
        bounds: Bounds,
    ) {
        let mut table = self.dispatcher.table.lock();
        table.controller.set_bounds(bounds);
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
