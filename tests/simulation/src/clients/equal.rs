//! The requests of an overloaded run. Most of them are equal, so a session may answer several with one call. A few differ
//! in one thing, and must not share a call with the others.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_fair_lock::FairLock;
use leasehold_lua::Share;
use leasehold_mutex::{Held, Mutex};
use leasehold_runtime::engine::{Lockable, acquire_or_bypass_after};
use leasehold_runtime::{
    AcquireError, BackendError, BackendErrorKind, Guard, LockOptions, Owner, Request,
};
use leasehold_rwlock::RwLock;
use leasehold_semaphore::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::Client;
use super::request::{HOLDER_QUERY, SHORTEST_WAIT};
use crate::checker::{Arrival, Class};
use crate::lock_state::shared_label;
use crate::log::log;
use crate::overload::{Overload, Way, lock};
use crate::primitive::Primitive;
use crate::promises::Promise;

const MAX_WAITERS: u32 = 4;

/// On average, one of this many requests differs in each of the ways of [`Odd`].
const REQUESTS_PER_ODD: u32 = 200;

/// What the requests of a client have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct Equal {
    pub(super) overload: Overload,
    /// When the session shuts down, if it does not wait for its requests.
    pub(super) shuts_down: Option<Instant>,
    /// Whether the requests that are dropped have no time limit of their own.
    pub(super) waits_forever: bool,
}

/// How a request differs from the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Odd {
    Share,
    Options,
    Owner,
    Position,
    Enqueue,
}

/// A request that is ready to be made. One mode serves for all primitives.
struct Prepared {
    request: Request<Held>,
    class: Class,
    share: Share,
    /// Whether the checker watches its lock.
    is_watched: bool,
}

impl Equal {
    pub(super) fn is_closed(&self) -> bool {
        self.shuts_down.is_some_and(|time| time <= Instant::now())
    }
}

impl Client {
    /// Makes one request, and uses the lock if it gets it.
    pub(super) async fn request_once(mut self, equal: Equal) {
        let Overload { ways, wait, has_short_waits, locks, .. } = equal.overload;
        let way = ways[self.random.usize(..ways.len())];
        let odds = [Odd::Share, Odd::Options, Odd::Owner, Odd::Position, Odd::Enqueue];
        let odd = odds.get(self.random.u32(..REQUESTS_PER_ODD) as usize).copied();
        // These two wait for as long as the options say.
        let has_own_wait = way != Way::FailsOpen && odd != Some(Odd::Enqueue);
        let wait = if has_own_wait && has_short_waits && self.one_in(2) { wait / 2 } else { wait };
        let (label, number) = (self.equal_label(odd), self.random.u32(..locks));
        let prepared = self.prepare(equal, way, odd, label, number);
        let owner = (odd == Some(Odd::Owner)).then(Owner::new);
        let request = match (&owner, odd) {
            (Some(owner), _) => prepared.request.by(owner),
            (None, Some(Odd::Position)) => prepared.request.with_position().0,
            (None, _) => prepared.request.clone(),
        };
        let checker = self.world.checker.clone();
        let arrival = checker.arrives(self.name.clone(), prepared.class.clone());
        log!(self.world, "{}: arrives ({way:?}, {odd:?}) for {}", self.name, arrival.class);
        if way != Way::Tries && matches!(odd, None | Some(Odd::Share | Odd::Options)) {
            checker.joins_equals(&arrival);
        }
        let frozen = self.process.time_frozen();
        let acquired = acquire(&request, way, wait, odd == Some(Odd::Enqueue)).await;
        let is_served = matches!(acquired, Ok(Some(_)));
        checker.leaves_equals(&arrival, is_served, arrival.since + wait);
        let took = arrival.since.elapsed().saturating_sub(self.process.time_frozen() - frozen);
        let longest = HOLDER_QUERY + if way == Way::Tries { SHORTEST_WAIT } else { wait };
        checker.case(Promise::Timeout).fails_if(
            took > longest,
            format_args!("{} waited for {took:?} instead of {wait:?}", self.name),
        );
        if !equal.is_closed() {
            self.check_outcome(equal, &arrival, way, wait, odd, &acquired);
        }
        if let Ok(Some(guard)) = acquired {
            checker.case(Promise::OwnPlace).fails_if(
                owner.is_some_and(|owner| owner != *guard.owner()),
                format_args!("{} gets the grant of another owner", self.name),
            );
            self.serve(equal, &prepared, &arrival, guard).await;
        }
    }

    fn check_outcome(
        &self,
        equal: Equal,
        arrival: &Arrival,
        way: Way,
        wait: Duration,
        odd: Option<Odd>,
        acquired: &Result<Option<Guard<Held>>, AcquireError>,
    ) {
        let (checker, Arrival { name, since, .. }) = (&self.world.checker, arrival);
        let error = acquired.as_ref().err();
        match acquired {
            Ok(Some(_)) => {}
            Ok(None) => log!(self.world, "{name}: ends without the lock"),
            Err(error) => log!(self.world, "{name}: {error}"),
        }
        let is_none = matches!(acquired, Ok(None));
        if way == Way::Tries && is_none || matches!(error, Some(AcquireError::Saturated { .. })) {
            checker.check_refusal(arrival);
        }
        let seems_silent = way != Way::Tries && checker.seems_silent(self.process.name(), wait);
        if way == Way::FailsOpen {
            checker.check_bypass(arrival, is_none, seems_silent);
        }
        // `enqueue` and a try cannot time out, so they fail if the backlog outlasts them.
        let is_late = match way {
            Way::Tries => !equal.overload.refuses_most() && since.elapsed() >= SHORTEST_WAIT / 2,
            Way::TimesOut | Way::IsDropped | Way::FailsOpen | Way::MaxWaiters => {
                since.elapsed() >= wait && (seems_silent || odd == Some(Odd::Enqueue))
            }
        };
        let source = match error {
            Some(AcquireError::Backend { source, .. }) => Some(source),
            _ => None,
        };
        let kind = source.map(BackendError::kind);
        if is_late
            && matches!(kind, Some(BackendErrorKind::Unreachable | BackendErrorKind::Overloaded))
        {
            checker
                .case(Promise::AcquiresWork)
                .excused_if(true)
                .fails_with(error.map(ToString::to_string));
        } else {
            checker.acquire_ended(name, *since, error);
        }
        if let Some(error) = error.filter(|_| way != Way::Tries) {
            checker.wait_ended(name, wait.saturating_sub(since.elapsed()), error);
        }
    }

    /// Waits for the lock without a time limit, again and again. Apart from that, its requests are like the others.
    pub(super) async fn wait_patiently(mut self, equal: Equal) {
        let checker = self.world.checker.clone();
        self.pause(1_000).await;
        while Instant::now() < self.until {
            let odd = self.one_in(4).then_some(Odd::Share);
            let prepared = self.prepare(equal, Way::IsDropped, odd, self.equal_label(None), 0);
            let arrival = checker.arrives(self.next_label(), prepared.class.clone());
            log!(self.world, "{}: arrives for {}", arrival.name, arrival.class);
            checker.joins_equals(&arrival);
            let acquired = prepared.request.acquire_within(Duration::MAX).await;
            checker.leaves_equals(&arrival, acquired.is_ok(), Instant::now());
            checker.check_patient(&equal.overload, &arrival);
            if !equal.is_closed() {
                checker.acquire_ended(&arrival.name, arrival.since, acquired.as_ref().err());
            }
            if let Ok(guard) = acquired {
                self.release_behind_acquires(equal, &prepared, &arrival, guard).await;
            }
            self.pause(1_000 * u64::from(equal.overload.clients)).await;
        }
    }

    /// Holds the lock. Then the task polls a few acquires and its release, in this order.
    async fn release_behind_acquires(
        &mut self,
        equal: Equal,
        prepared: &Prepared,
        arrival: &Arrival,
        guard: Guard<Held>,
    ) {
        let entry = self.receive(equal, arrival, &guard);
        let guard = self.report(prepared, arrival, &entry, guard);
        sleep(equal.overload.hold).await;
        let (mut labels, mut acquires) = (Vec::new(), Vec::new());
        for _ in 0..self.random.u32(1..5) {
            labels.push(self.next_label());
            let way = if self.one_in(2) { Way::Tries } else { Way::TimesOut };
            let request =
                self.prepare(equal, way, None, labels[labels.len() - 1].clone(), 0).request;
            let request = if self.one_in(3) { request.by(&Owner::new()) } else { request };
            let wait = equal.overload.wait;
            acquires.push(async move { drop(acquire(&request, way, wait, false).await) });
        }
        let (guard, since) = (guard.into_guard(), Instant::now());
        log!(self.world, "{}: polls the acquires {labels:?}, and then its release", arrival.name);
        // The session releases a hold that it has lost by itself.
        let is_held = guard.is_held();
        drop(tokio::join!(biased; join_all(acquires), guard.release()));
        if is_held && !equal.is_closed() {
            self.world.checker.check_task_order(&labels, &entry, since);
        }
    }

    async fn serve(
        &mut self,
        equal: Equal,
        prepared: &Prepared,
        arrival: &Arrival,
        guard: Guard<Held>,
    ) {
        let entry = self.receive(equal, arrival, &guard);
        if prepared.is_watched {
            let held = self.report(prepared, arrival, &entry, guard);
            sleep(equal.overload.hold).await;
            if !equal.is_closed() {
                self.end_hold(held).await;
            }
        } else {
            sleep(equal.overload.hold).await;
            drop(guard.release().await);
        }
    }

    /// Checks where a guard comes from, and returns the label of its hold at the server.
    fn receive(&self, equal: Equal, arrival: &Arrival, guard: &Guard<Held>) -> String {
        let entry = format!("{}{}", arrival.class.label, guard.trace());
        log!(self.world, "{}: gets the grant of {entry}", arrival.name);
        self.world.checker.check_place(arrival, &entry);
        self.world.checker.serves(arrival, equal.overload.hold);
        entry
    }

    fn report(
        &self,
        Prepared { share, .. }: &Prepared,
        arrival: &Arrival,
        entry: &str,
        guard: Guard<Held>,
    ) -> super::hold::Held<Held> {
        let token = (!matches!(share, Share::Weight(_))).then(|| guard.fencing_token().get());
        self.report_guard(entry, Some(arrival.since), *share, token, guard)
    }

    fn equal_label(&self, odd: Option<Odd>) -> String {
        shared_label(self.process.name(), if odd == Some(Odd::Options) { "other" } else { "equal" })
    }

    fn prepare(
        &mut self,
        equal: Equal,
        way: Way,
        odd: Option<Odd>,
        label: String,
        number: u32,
    ) -> Prepared {
        let Overload { ways, wait, limit, lease, .. } = equal.overload;
        let options = LockOptions::default().label(&label).lease(self.world.allowed(lease));
        let (options, mode) = match way {
            Way::MaxWaiters => {
                (options.max_wait(wait).max_waiters(MAX_WAITERS), MAX_WAITERS.to_string())
            }
            Way::Tries => (options.max_wait(wait), "try".to_owned()),
            // All other waiters of a run have the same options, or they would not be equal.
            _ if ways != [Way::IsDropped] => (options.max_wait(wait), "wait".to_owned()),
            _ if equal.waits_forever => (options.wait_forever(), "wait".to_owned()),
            Way::TimesOut | Way::IsDropped | Way::FailsOpen => (options, "wait".to_owned()),
        };
        let (primitive, is_odd) = (self.world.primitive, odd == Some(Odd::Share));
        let ((name, key), reads) = (lock(primitive, number), is_odd || self.one_in(4));
        let session = &self.sessions[0];
        let member = if primitive == Primitive::Semaphore {
            let semaphore = Semaphore::with_options(session, name, limit, options);
            semaphore.and_then(|it| it.many(1 + u32::from(is_odd))).map(|it| it.member())
        } else if primitive == Primitive::RwLock {
            let lock = RwLock::with_options(session, name, options);
            lock.map(|it| if reads { it.read().member() } else { it.write().member() })
        } else if primitive == Primitive::FairLock {
            FairLock::with_options(session, name, options).map(|it| it.member())
        } else {
            Mutex::with_options(session, name, options).map(|it| it.member())
        };
        let spec = member.expect("legal options").spec().clone();
        let share = spec.share();
        let in_id = match share {
            Share::Exclusive | Share::Passing => "w".to_owned(),
            Share::Read => "r".to_owned(),
            Share::Weight(weight) => weight.to_string(),
        };
        let class = Class { label, key, mode, share: in_id };
        Prepared { request: Request::new(session, spec), class, share, is_watched: number == 0 }
    }
}

/// Returns `None` if a try finds the lock busy, if the future is dropped, and if the request bypasses the lock.
async fn acquire(
    request: &Request<Held>,
    way: Way,
    wait: Duration,
    enqueues: bool,
) -> Result<Option<Guard<Held>>, AcquireError> {
    let since = Instant::now();
    match way {
        Way::Tries => request.try_acquire().await,
        Way::FailsOpen => acquire_or_bypass_after(request, Duration::ZERO).await,
        Way::IsDropped => timeout(wait, request.acquire()).await.ok().transpose(),
        Way::TimesOut | Way::MaxWaiters if enqueues => {
            let place = request.enqueue().await?;
            place.acquire_within(wait.saturating_sub(since.elapsed())).await.map(Some)
        }
        Way::TimesOut | Way::MaxWaiters => request.acquire_within(wait).await.map(Some),
    }
}
