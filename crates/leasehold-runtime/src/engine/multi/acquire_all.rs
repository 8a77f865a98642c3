//! Acquires the locks of a multi-lock, its *members*: all or none (I16).
//!
//! Fast path: if the members share a session (and a slot, in a cluster), one script acquires them, provided that all
//! are free. Slow path: the members are acquired one by one, and earlier members stay held while the next is awaited.
//! All callers use the same order, which prevents deadlock. A failure or a loss releases the members acquired so far.
//!
//! All steps share one time [`Budget`]. At the end, fixed (unrenewed) leases are restarted, so that they count from
//! when the caller gets the [`Bundle`].

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_all, try_join_all};
use leasehold_lua::Share;
use tokio::time::timeout;

use super::budget::{Allowance, Budget, UNLIMITED};
use super::bundle::Bundle;
use crate::clock::{Moment, now, sleep_until};
use crate::config_error::ConfigError;
use crate::engine::request::Request;
use crate::error::{AcquireError, BackendErrorKind};
use crate::guard::{Any, LostFuture, Mode};
use crate::handle::SessionHandle;
use crate::ops::{
    Entered, Hold, OwnReleases, Wait, admit, attending, cancel, check_not_evicted, classify_error,
    enter_all, is_overloaded, minds_evictions, name_overload, pause_after, replicated,
    restart_lease,
};
use crate::plan::Spec;
use crate::session::Session;
use crate::telemetry::Acquiring;

/// A lock that a multi-lock can acquire together with others.
#[derive(Clone)]
pub struct Member(Request<Any>);

/// Implemented by everything that can be a member of a multi-lock: locks and their requests.
pub trait Lockable {
    /// This lock as a member.
    #[doc(hidden)]
    fn member(&self) -> Member;
}

impl<M: Mode> Lockable for Request<M> {
    fn member(&self) -> Member {
        Member(self.with_spec(self.spec.clone()))
    }
}

impl<T: Lockable + ?Sized> Lockable for &T {
    fn member(&self) -> Member {
        (**self).member()
    }
}

impl Lockable for Member {
    fn member(&self) -> Member {
        self.clone()
    }
}

impl Member {
    /// The request that acquires this lock alone.
    pub fn request(&self) -> &Request<Any> {
        &self.0
    }

    /// The session of the lock.
    pub fn session(&self) -> &Session {
        &self.0.session
    }

    /// The lock to acquire, and its options.
    pub fn spec(&self) -> &Arc<Spec> {
        &self.0.spec
    }

    /// The key that all multi-locks sort the members of one session by.
    pub fn key(&self) -> &[u8] {
        self.spec().key()
    }

    /// Two requests for the same lock as one: writing includes reading, and permits add up.
    ///
    /// # Errors
    /// [`ConfigError`] if the two have different owners.
    pub fn joined(&self, other: &Self) -> Result<Self, ConfigError> {
        let owner = match (self.0.owner.as_ref(), other.0.owner.as_ref()) {
            (Some(one), Some(two)) if one != two => {
                let expected = "acquired by one owner if they are the same lock";
                return Err(ConfigError::new("members", expected, "by two"));
            }
            (one, two) => one.or(two),
        };
        let share = match (self.spec().share(), other.spec().share()) {
            (Share::Weight(one), Share::Weight(two)) => Share::Weight(one.saturating_add(two)),
            (Share::Read, Share::Read) => Share::Read,
            _ => Share::Exclusive,
        };
        let request = self.0.with_spec(Arc::new(self.spec().sharing(share)));
        Ok(Self(owner.map_or(request.clone(), |owner| request.by(owner))))
    }

    fn handle(&self) -> &SessionHandle {
        &self.session().handle
    }

    /// Whether one call can acquire both: they are in the same session, and in the same slot if the server has slots.
    fn shares_calls_with(&self, other: &Self) -> bool {
        let key_class = |member: &Self| member.handle().core.topology.key_class_of(member.key());
        self.handle().is_same(other.handle()) && key_class(self) == key_class(other)
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Member").field(self.spec()).finish()
    }
}

/// Acquires all members if they are free and nobody waits for them; `None` if not. One round trip if one call can
/// acquire them, else one for each until one is busy, and one to release the others.
///
/// # Errors
/// As [`Request::try_acquire`]. The error names the member.
///
/// # Cancel safety
/// Dropping the future releases what was acquired.
pub async fn try_acquire_all(members: &[Member]) -> Result<Option<Bundle>, AcquireError> {
    try_all(members).await.map_err(|error| {
        let is_named = |it: &&Member| matches!(&error, AcquireError::Backend { name, .. } if name == it.spec().name());
        match members.iter().find(is_named) {
            Some(member) => name_overload(&member.handle().core, member.spec(), error),
            None => error,
        }
    })
}

async fn try_all(members: &[Member]) -> Result<Option<Bundle>, AcquireError> {
    for member in members {
        member.0.check_process()?;
    }
    let began = now();
    if let Some(first) = first_of_one_call(members) {
        let wait = Wait::trying(&first.handle().core);
        let acquired = at_once(first, members, wait).await;
        if !acquired.as_ref().is_err_and(|error| needs_separate_calls(error, members)) {
            let Some(holds) = acquired? else { return Ok(None) };
            return bundle(holds, UNLIMITED).await.map(Some);
        }
    }
    let mut holds = Vec::with_capacity(members.len());
    for member in members {
        let wait = Wait::trying(&member.handle().core);
        let Some(hold) = attending(&holds, member.0.hold(wait, None)).await? else {
            roll_back(holds, began).await;
            return Ok(None);
        };
        holds.push(hold);
    }
    bundle(holds, UNLIMITED).await.map(Some)
}

/// Acquires all members, waiting up to `wait` for all of them together. One call, if that can acquire them and they are
/// free. Otherwise they are acquired in their order, so all callers have to sort them in the same way. Members
/// that are left when the time is up are still asked for once, which takes at most 200 ms for all of them. With a
/// quarantine, they share 250 ms with the confirmations.
///
/// # Errors
/// As [`Request::acquire_within`]. The error names the member. If a member is lost while another one is waited for, the
/// error is [`ValidityTooShort`](AcquireError::ValidityTooShort).
///
/// # Cancel safety
/// Dropping the future releases what was acquired. If it is not polled for a lease, that is no longer renewed.
pub async fn acquire_all(members: &[Member], wait: Duration) -> Result<Bundle, AcquireError> {
    for member in members {
        member.0.check_process()?;
    }
    let has_quarantine = members.iter().any(|member| member.handle().core.has_quarantine());
    let began = now();
    let mut budget = Budget::new(now(), wait, has_quarantine);
    // The fast path's error under a quarantine. It is reported if the first member then gets no answer in time.
    let mut refusal = None;
    // An overloaded member is busy, so a call for all members would only add to the load.
    let is_busy = |member: &Member| is_overloaded(&member.handle().core, member.spec());
    if let Some(first) = first_of_one_call(members)
        && (budget.is_try || !members.iter().any(is_busy))
    {
        let core = &first.handle().core;
        let whole = Wait::up_to(wait, &first.handle().core);
        // Each member can wait for the end of a quarantine, or for a server that confirms it.
        let can_wait = |error: &AcquireError| {
            whole.queues
                && has_quarantine
                && (error.is_transient() || pause_after(core, error).is_some())
        };
        match run_step(&mut budget, pin!(at_once(first, members, whole))).await {
            Ok(Some(holds)) => return bundle(holds, budget.for_restart(now())).await,
            Ok(None) => {}
            Err(error) if can_wait(&error) => refusal = Some(error),
            Err(error) if needs_separate_calls(&error, members) => {}
            Err(error) => return Err(classify_error(core, first.spec(), whole, error)),
        }
    }
    let mut holds: Vec<Hold> = Vec::with_capacity(members.len());
    budget.has_asked = first_of_one_call(members).is_some();
    for member in members {
        let name = member.spec().name();
        let acquiring = acquire_next(&mut budget, member);
        let lost = async {
            let held: Vec<_> = holds.iter().map(|hold| LostFuture::new(&hold.state)).collect();
            if held.is_empty() { std::future::pending().await } else { select_all(held).await.0 }
        };
        let acquired = tokio::select! {
            biased;
            acquired = attending(&holds, acquiring) => acquired,
            reason = lost => return Err(AcquireError::lost(name.clone(), reason)),
        };
        if budget.is_try && matches!(acquired, Ok(None)) {
            roll_back(std::mem::take(&mut holds), began).await;
        }
        let refusal = refusal.take();
        let too_late =
            || refusal.unwrap_or_else(|| AcquireError::busy(name.clone(), Duration::ZERO));
        let mut acquired = acquired.and_then(|hold| hold.ok_or_else(too_late));
        if let Err(AcquireError::TimedOut { waited, .. }) = &mut acquired {
            *waited = now().since(began);
        }
        let hold = acquired?;
        budget.granted(now(), hold.overdue);
        holds.push(hold);
    }
    bundle(holds, budget.for_restart(now())).await
}

/// Releases the members that a failed try has acquired, or the caller's next try would find them busy. The worker takes
/// over two response timeouts after the try `began`.
async fn roll_back(holds: Vec<Hold>, began: Moment) {
    let release_in_time = |hold: Hold| {
        let until = began.plus(hold.session.core.settings.timeouts.response * 2);
        timeout(until.left(), cancel(hold))
    };
    join_all(holds.into_iter().map(release_in_time)).await;
}

/// Runs a step. Starts the budget's overtime if the step, under a quarantine, outlasts the wait.
async fn run_step<T>(budget: &mut Budget, mut step: Pin<&mut impl Future<Output = T>>) -> T {
    tokio::select! {
        biased;
        () = sleep_until(budget.alarm()) => budget.overrun(now()),
        done = &mut step => return done,
    }
    step.await
}

/// Acquires the next member; `None` if it is busy, or if earlier calls have used up the time.
async fn acquire_next(budget: &mut Budget, member: &Member) -> Result<Option<Hold>, AcquireError> {
    let Allowance { time, is_overtime, is_cut_short } = budget.for_member(now());
    let wait = match is_overtime {
        true => Wait { to_confirm: Duration::ZERO, ..Wait::once(time) },
        false => Wait::up_to(time, &member.handle().core),
    };
    match run_step(budget, pin!(member.0.hold(wait, None))).await {
        Err(error) if is_cut_short && is_unreachable(&error) => Ok(None),
        Err(AcquireError::TimedOut { position: None, holder: None, .. }) => Ok(None),
        acquired => acquired,
    }
}

/// Restarts the fixed leases, which have run down during the acquire, and bundles the holds. If the allowance is cut
/// short and no reply comes, a lease keeps its current length.
async fn bundle(holds: Vec<Hold>, allowance: Allowance) -> Result<Bundle, AcquireError> {
    let restarting = try_join_all(holds.iter().map(|hold| restart_lease(hold, allowance.time)));
    match attending(&holds, restarting).await {
        Err(error) if !(allowance.is_cut_short && is_unreachable(&error)) => return Err(error),
        // The bundle lasts only as long as its shortest lease.
        Ok(_) | Err(_) => holds.iter().try_for_each(Hold::check_validity)?,
    }
    Bundle::new(holds)
}

pub(crate) fn is_unreachable(error: &AcquireError) -> bool {
    let AcquireError::Backend { source, .. } = error else { return false };
    source.kind() == BackendErrorKind::Unreachable
}

/// The first member, if one call can acquire all.
fn first_of_one_call(members: &[Member]) -> Option<&Member> {
    let (first, rest) = members.split_first()?;
    rest.iter().all(|member| member.shares_calls_with(first)).then_some(first)
}

/// Whether the call for all members failed with `CROSSSLOT`, and the session now knows to send them separately.
fn needs_separate_calls(error: &AcquireError, members: &[Member]) -> bool {
    let AcquireError::Backend { source, .. } = error else { return false };
    source.kind() == BackendErrorKind::CrossSlot && first_of_one_call(members).is_none()
}

/// Acquires all members by one call, or none.
async fn at_once(
    first: &Member,
    members: &[Member],
    wait: Wait,
) -> Result<Option<Vec<Hold>>, AcquireError> {
    let acquiring: Vec<_> = members.iter().map(|member| Acquiring::begin(member.spec())).collect();
    let acquired = Box::pin(one_call(first.handle(), members, wait)).await;
    for (which, member) in acquiring.into_iter().enumerate() {
        let hold = acquired.as_ref().map(|holds| holds.as_ref()?.get(which));
        member.ended(hold.map(|hold| hold.map(|it| (&*it.state.plan, it.state.token))));
    }
    acquired
}

async fn one_call(
    session: &SessionHandle,
    members: &[Member],
    wait: Wait,
) -> Result<Option<Vec<Hold>>, AcquireError> {
    let mut own = OwnReleases::before(&session.core, members.iter().map(|it| &*it.0.spec), wait);
    let granted = loop {
        let plans = members.iter().map(|member| member.0.plan(None)).collect();
        let granted = enter_all(session, plans, wait).await?;
        if !granted.is_empty() {
            break granted;
        }
        if !own.await_once(wait).await {
            return Ok(None);
        }
    };
    let holds = granted.into_iter().map(Entered::into_hold).collect::<Result<Vec<_>, _>>()?;
    // Each step is skipped as a whole, because few locks need it.
    if holds.iter().any(|hold| minds_evictions(&session.core, &hold.state.plan.spec)) {
        try_join_all(holds.iter().map(|hold| check_not_evicted(hold, wait))).await?;
    }
    if session.core.has_quarantine() {
        try_join_all(holds.iter().map(|hold| admit(hold, wait))).await?;
    }
    if holds.iter().any(|hold| hold.state.plan.options().replicas.is_some()) {
        try_join_all(holds.iter().map(replicated)).await?;
    }
    Ok(Some(holds))
}
