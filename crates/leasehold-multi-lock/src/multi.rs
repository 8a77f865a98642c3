//! Several locks as one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_runtime::engine::{Lockable, Member, acquire_all, try_acquire_all};
use leasehold_runtime::{AcquireError, ConfigError, Session};

use crate::guard::MultiGuard;

/// The largest number of different locks.
const MAX_MEMBERS: usize = 64;

/// Several locks that are acquired together, all or none. By default, [`acquire`](Self::acquire) gives up after 5
/// seconds. This can be changed with [`max_wait`](Self::max_wait).
///
/// The members can be mutexes, fair locks, both sides of read-write locks and permits of semaphores, of one session or
/// of several. If you name the same lock twice, it is acquired once: writing includes reading, and permits add up.
/// Clones are cheap.
///
/// # Guarantees
/// * While a guard reports that it is held, all members are held. If one of them is lost, the others stay held
///   until the guard is gone.
/// * Multi-locks never deadlock, in whatever order you name their members. All of them acquire the members in the same
///   [order](#order).
/// * Each member keeps its options. `hold_at_least`, `hold_at_most` and a fixed lease count from when you get the
///   guard, however long the wait for other members was. But a fixed lease that ends during that wait fails the call,
///   and one that can't be restarted before the wait is over keeps what is left of it.
/// * You can drop futures and guards at any time. All members are then released.
///
/// # Not guaranteed
/// Each member is only as safe as it is alone: a network partition or a long pause can lead to two holders. Members that are
/// held exclusively have [fencing tokens](MultiGuard::tokens) that your database can check.
///
/// # Examples
/// ```no_run
/// use leasehold::{MultiGuard, MultiLock, multi_lock::Lockable};
///
/// /// Both accounts are mutexes, for example.
/// async fn transfer(from: impl Lockable, to: impl Lockable) -> Result<(), Box<dyn std::error::Error>> {
///     let guard = MultiLock::of(&from).and(&to).acquire().await?; // waits up to 5 s
///     guard.while_held(move_money(&guard)).await?; // stops if either lock is lost
///     Ok(())
/// }
///
/// async fn move_money(guard: &MultiGuard) {
///     for (name, token) in guard.tokens() {
///         println!("updating {name}, with fencing token {token}");
///     }
/// }
/// ```
///
/// # Order
/// Members are sorted by the [name](crate::SessionBuilder::named) of their session, and then by the bytes of their key
/// in Redis, such as `lh1:mutex:{item%3A6}`. That is not the order of their names: the kind of lock comes first, and
/// `item:60` comes before `item:6`. Every version of this crate uses the same order.
///
/// A call holds its first members while it waits for the next. So **let a lock that many calls share sort last**, as
/// `merchant:1` does after `customer:7`. Otherwise one customer's stuck lock stops all payments to that merchant.
///
/// To rename a lock that is in use, first deploy a version that acquires both names. If you can't rename it, retry with
/// short waits, such as 100 ms, and growing pauses. But such a call can starve while several members are always busy.
///
/// # More than 64 locks
/// If you can, work in batches, and release each one before you acquire the next. Or use one lock for many items, such
/// as `items:{id % 64}`.
///
/// To hold more at the same time, sort them by their keys, and acquire them in parts. Any other order, even that of the
/// names, can deadlock with another multi-lock until one of them times out. Each part is lost by itself, so check all
/// guards.
/// ```no_run
/// use leasehold::{AcquireError, MultiGuard, MultiLock, multi_lock::Lockable};
///
/// /// The locks belong to one session, and none is named twice.
/// async fn lock_all(mut locks: Vec<impl Lockable>) -> Result<Vec<MultiGuard>, AcquireError> {
///     locks.sort_by_cached_key(|lock| lock.member().key().to_vec());
///     let mut guards = Vec::new();
///     for part in locks.chunks(64) {
///         guards.push(MultiLock::all(part).acquire().await?);
///     }
///     Ok(guards)
/// }
/// ```
///
/// # Speed
/// If all members are free and share a session (in a cluster: a hash slot), one round trip acquires them. Otherwise they
/// are acquired one after the other, and the first ones are held while the call waits for the next.
///
/// # Metrics
/// A call counts once for each member, even if only one is busy. If it fails at the tenth member, it also counts nine as
/// `acquired`, so its share of failures looks too small.
#[derive(Debug, Clone)]
#[must_use]
pub struct MultiLock {
    members: Vec<Member>,
    max_wait: Duration,
}

impl MultiLock {
    /// Returns a multi-lock with this member.
    pub fn of(first: &impl Lockable) -> Self {
        Self::all([first.member()])
    }

    /// Adds a member.
    pub fn and(mut self, next: &impl Lockable) -> Self {
        self.members.push(next.member());
        self
    }

    /// Returns a multi-lock with these members: 1 to 64 locks, however often each is named. See
    /// [what to do with more](#more-than-64-locks).
    pub fn all<T: Lockable>(members: impl IntoIterator<Item = T>) -> Self {
        let members = members.into_iter().map(|member| member.member()).collect();
        Self { members, max_wait: Duration::from_secs(5) }
    }

    /// Sets how long [`acquire`](Self::acquire) waits for all members together. Default: 5 s. The members' own
    /// `max_wait` does not count.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.max_wait = wait;
        self
    }

    /// Lets [`acquire`](Self::acquire) wait without a limit. Meanwhile it holds the members that it has acquired.
    pub fn wait_forever(self) -> Self {
        self.max_wait(Duration::MAX)
    }

    /// Acquires all members, waiting up to [`max_wait`](Self::max_wait): 5 seconds by default.
    ///
    /// # Errors
    /// * [`Config`](AcquireError::Config): there is no member, or more than 64 different ones, or they belong to several
    ///   sessions without different [names](crate::SessionBuilder::named).
    /// * [`ValidityTooShort`](AcquireError::ValidityTooShort): a member was lost, or nearly so, before the last one was
    ///   acquired.
    /// * Any other error is that of the member that could not be acquired, and names it.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the place in the queue, and releases the members that were acquired.
    ///
    /// If you keep the future but stop polling it, those members expire within two leases. If you poll it again after
    /// that, it fails.
    pub async fn acquire(&self) -> Result<MultiGuard, AcquireError> {
        let mut acquired = self.acquire_within(self.max_wait).await;
        if let Err(AcquireError::TimedOut { option, .. }) = &mut acquired {
            *option = Some("max_wait");
        }
        acquired
    }

    /// Acquires all members, waiting up to `wait`. Otherwise the same as [`acquire`](Self::acquire).
    ///
    /// When the time is up, the remaining members are still tried once, so a wait of zero can acquire free members.
    ///
    /// So the call can outlast `wait`. If `wait` is 1 ms or more, those last tries take at most 250 ms together. A task that
    /// is polled late can need up to 500 ms more, because it waits for replies that are still on their way. With
    /// `wait_replicas`, the wait for the replicas comes on top.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire).
    pub async fn acquire_within(&self, wait: Duration) -> Result<MultiGuard, AcquireError> {
        Ok(MultiGuard { bundle: acquire_all(&self.sorted()?, wait).await? })
    }

    /// Acquires all members if they are free and nobody waits for them. Otherwise returns `None`.
    /// **Unlike in tokio, busy is `Ok(None)` and not an error**, so write `if let Some(guard) = ….await?`, never `if let Ok(…)`.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire), except those about waiting.
    ///
    /// # Cancel safety
    /// Dropping the future releases the members that were acquired.
    pub async fn try_acquire(&self) -> Result<Option<MultiGuard>, AcquireError> {
        Ok(try_acquire_all(&self.sorted()?).await?.map(|bundle| MultiGuard { bundle }))
    }

    /// The members in the order that all multi-locks use, each lock once.
    fn sorted(&self) -> Result<Vec<Member>, ConfigError> {
        let wrong_count = |given| ConfigError::new("members", "1 to 64 locks", given);
        if self.members.is_empty() {
            return Err(wrong_count("0"));
        }
        let mut merged: BTreeMap<_, Member> = BTreeMap::new();
        for member in &self.members {
            let joined = match merged.get(&place(member)) {
                Some(earlier) => earlier.joined(member)?,
                None => member.clone(),
            };
            merged.insert(place(member), joined);
            // Checked in the loop, so that a huge list is refused without reading all of it.
            if merged.len() > MAX_MEMBERS {
                return Err(wrong_count("65 or more"));
            }
        }
        check_sessions(&self.members)?;
        Ok(merged.into_values().collect())
    }
}

/// The place of a member in that order: by the name of its session, then by its key.
fn place(member: &Member) -> (Option<&str>, &[u8]) {
    (member.session().name(), member.key())
}

/// Several sessions can only be sorted if each has a name of its own.
fn check_sessions(members: &[Member]) -> Result<(), ConfigError> {
    let mut sessions: Vec<&Session> = Vec::new();
    for member in members {
        if !sessions.iter().any(|known| known.is_same(member.session())) {
            sessions.push(member.session());
        }
    }
    let names: BTreeSet<_> = sessions.iter().filter_map(|session| session.name()).collect();
    if sessions.len() > 1 && names.len() < sessions.len() {
        let given = format!("{} names for {} sessions", names.len(), sessions.len());
        return Err(ConfigError::new("sessions", "named by their servers", given));
    }
    Ok(())
}
