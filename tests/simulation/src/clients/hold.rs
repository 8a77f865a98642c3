//! Holds a lock, and ends the hold in one of the ways that users have.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lua::Share;
use leasehold_runtime::{AdoptError, BackendError, Guard, Mode, Owner};
use tokio::time::{Instant, sleep, sleep_until};

use super::Client;
use super::request::Request;
use crate::checker::{BeforeRelease, Grant, Hold};
use crate::lock_state::Entry;
use crate::log::log;
use crate::promises::Promise;

/// A guard that the checker knows.
#[derive(Debug)]
pub(super) struct Held<M: Mode> {
    label: String,
    guard: Arc<Guard<M>>,
    /// See [`Request::lasts`].
    lasts: Option<Instant>,
}

impl<M: Mode> Held<M> {
    pub(super) fn into_guard(self) -> Guard<M> {
        Arc::into_inner(self.guard).expect("the checker has only a weak reference")
    }
}

impl Client {
    /// Reports a new guard to the checker.
    pub(super) fn report_hold<M: Mode>(
        &self,
        request: &Request,
        share: Share,
        token: Option<u64>,
        guard: Guard<M>,
    ) -> Held<M> {
        self.report_guard(&request.label, request.lasts, share, token, guard)
    }

    /// The same for the hold with this label. `lasts` is as in a [`Request`].
    pub(super) fn report_guard<M: Mode>(
        &self,
        label: &str,
        lasts: Option<Instant>,
        share: Share,
        token: Option<u64>,
        guard: Guard<M>,
    ) -> Held<M> {
        let label = label.to_owned();
        log!(self.world, "{label}: holds the lock ({share:?}, token {token:?})");
        let guard = Arc::new(guard);
        let weak = Arc::downgrade(&guard);
        let owner = guard.owner().as_str().to_owned();
        self.world.checker.granted(&Grant {
            label: label.clone(),
            owner,
            share,
            token,
            guard: weak,
        });
        Held { label, guard, lasts }
    }

    /// Reports the guard of a multi-lock or quorum lock to the checker, and holds it for a while.
    pub(super) async fn hold_all<G: Hold + 'static>(&mut self, label: &str, guard: G) -> G {
        log!(self.world, "{label}: holds {guard:?}");
        let guard = Arc::new(guard);
        let weak = Arc::downgrade(&guard);
        let (label, owner) = (label.to_owned(), label.to_owned());
        let grant = Grant { label, owner, share: Share::Exclusive, token: None, guard: weak };
        self.world.checker.granted(&grant);
        self.keep_lock().await;
        Arc::into_inner(guard).expect("the checker has only a weak reference")
    }

    async fn keep_lock(&mut self) {
        let longest = self.one_of_or_busy(&[50, 50, 50, 1_000, 12_000], 50);
        let since = Instant::now();
        sleep(longest.mul_f64(self.random.f64())).await;
        // Few holds would outlast the quarantine of the new primary by themselves.
        let partition = self.world.partition.lock().clone();
        if let Some(partition) = partition.filter(|it| since <= it.start) {
            sleep_until(partition.end).await;
        }
    }

    /// Holds the lock for a while, and sometimes extends it.
    pub(super) async fn work<M: Mode>(&mut self, held: &Held<M>) {
        if self.one_in(4) {
            self.work_while_held(held).await;
        } else {
            self.keep_lock().await;
        }
        if self.one_in(10) {
            self.extend(held).await;
        }
        self.check_lasts(held);
    }

    fn check_lasts<M: Mode>(&self, held: &Held<M>) {
        if let Some(since) = held.lasts {
            self.world.checker.check_lasts(&held.label, since, held.guard.is_held());
        }
    }

    /// The machine may be suspended in the last step of the work, where `while_held` cannot drop it any more.
    async fn work_while_held<M: Mode>(&mut self, held: &Held<M>) {
        let Held { label, guard, .. } = held;
        let work = async {
            self.keep_lock().await;
            let suspend = self.world.next_suspend.lock().take();
            suspend.inspect(|span| self.world.suspend(*span));
        };
        let worked = guard.while_held(work).await;
        log!(self.world, "{label}: while_held returns {worked:?}");
        let problem = match (worked, guard.is_held()) {
            (Ok(()), true) | (Err(_), false) => None,
            (Ok(()), false) => Some("succeeds, but it has lost the lock"),
            (Err(_), true) => Some("reports a loss, but it holds the lock"),
        };
        let problem = problem.map(|problem| format!("while_held of {label} {problem}"));
        self.world.checker.case(Promise::WhileHeld).fails_with(problem);
    }

    async fn extend<M: Mode>(&mut self, held: &Held<M>) {
        let (label, by, since) =
            (&held.label, self.lease_of(&[100, 2_000, 10_000]), Instant::now());
        let extended = self.run_or_drop(held.guard.extend(by)).await;
        log!(self.world, "{label}: extends its hold by {by:?}: {extended:?}");
        // Guards end one percent and some milliseconds early, in case the clocks differ.
        let took = since.elapsed() + self.world.checker.suspended_since(since);
        let least = (by * 98 / 100).saturating_sub(took + Duration::from_millis(5));
        if let Some(Ok(())) = extended {
            let left = held.guard.remaining();
            self.world.checker.case(Promise::Extension).fails_if(
                left < least,
                format_args!("{label} has only {left:?} after an extension by {by:?}"),
            );
        }
    }

    /// Releases, drops or detaches the guard.
    pub(super) async fn end_hold<M: Mode>(&mut self, held: Held<M>) {
        self.check_lasts(&held);
        let label = held.label.clone();
        match self.random.u32(0..20) {
            0 | 1 => {
                log!(self.world, "{label}: drops its guard");
                drop(held);
                self.world.checker.gave_up(&label);
            }
            2 => self.detach(held),
            _ => self.release(label, held.into_guard()).await,
        }
    }

    async fn release<M: Mode>(&mut self, label: String, guard: Guard<M>) {
        let owner = guard.owner().as_str().to_owned();
        let before = BeforeRelease {
            is_held: guard.is_held(),
            at_server: self.at_server(&guard),
            owner,
            since: Instant::now(),
            label,
        };
        let released = self.run_or_drop(guard.release()).await;
        match &released {
            None => log!(self.world, "{}: drops the future of its release", before.label),
            Some(Ok(())) => log!(self.world, "{}: has released the lock", before.label),
            Some(Err(error)) => log!(self.world, "{}: {error}", before.label),
        }
        if let Some(released) = released {
            self.world.checker.released(&before, &released);
        }
    }

    /// The hold of a guard at the server, if it still exists there.
    pub(super) fn at_server<M: Mode>(&self, guard: &Guard<M>) -> Option<Entry> {
        let trace = guard.trace().to_string();
        let mut holds = self.world.lock_state().holds.into_iter().map(|(_, hold)| hold);
        holds.find(|hold| hold.trace == trace)
    }

    fn detach<M: Mode>(&self, held: Held<M>) {
        // Perhaps no client adopts the hold. Then its lease has to end before the run does.
        if Instant::now() + Duration::from_secs(35) < self.until {
            log!(self.world, "{}: detaches its guard", held.label);
            let owner = held.into_guard().detach();
            self.world.checker.detached(&owner);
            self.world.detached.lock().push(owner);
        }
    }

    /// Returns the owner of a detached hold, if there is one.
    pub(super) fn take_detached(&mut self) -> Option<Owner> {
        self.world.detached.lock().pop()
    }

    /// Adopts a detached hold.
    pub(super) async fn adopt<M: Mode>(
        &mut self,
        request: &Request,
        adopting: impl Future<Output = Result<Guard<M>, AdoptError>>,
    ) -> Option<Guard<M>> {
        log!(self.world, "{}: adopts a detached hold", request.label);
        match self.run_or_drop(adopting).await? {
            Ok(guard) => Some(guard),
            Err(error) => {
                log!(self.world, "{}: {error}", request.label);
                None
            }
        }
    }

    /// Ends holds of other clients by force.
    pub(super) async fn force_release<T: fmt::Debug>(
        &mut self,
        request: &Request,
        forcing: impl Future<Output = Result<T, BackendError>>,
    ) {
        log!(self.world, "{}: ends holds by force", request.label);
        let forced = self.run_or_drop(forcing).await;
        log!(self.world, "{}: has ended these holds: {forced:?}", request.label);
    }
}
