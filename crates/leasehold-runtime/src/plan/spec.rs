//! [`Spec`], with which a primitive describes its lock to the runtime, and the key for coalescing acquires of that
//! lock.
//!
//! A spec's `Verbs` build the script calls for its kind of lock. Its `Share` is how much of the lock it acquires: all
//! of it, read access, or a number of permits.

use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use leasehold_lua::{Keys, ObjectName, Share, Verbs, fair};

use crate::config_error::ConfigError;
use crate::name::Name;
use crate::options::LockOptions;

/// The lock to acquire, and how: a valid name, valid options, and the scripts of its kind.
#[derive(Clone)]
pub struct Spec {
    name: Name,
    pub(crate) options: LockOptions,
    keys: Keys,
    pub(crate) verbs: &'static Verbs,
    share: Share,
    pub(crate) limit: Option<u32>,
    /// Whether a different limit on the server was already reported.
    limit_reported: Arc<AtomicBool>,
    /// A pool acquires this for other requests. Metrics count only those.
    pub(crate) is_for_asks: bool,
    /// A server that evicts doesn't count as full: a queue's workers have to empty it, and a limit that fails open would
    /// rather serve too much.
    pub(crate) accepts_evictions: bool,
}

impl Spec {
    /// Exclusive use of this name. `prefix` is the [session's](crate::Session::prefix).
    ///
    /// # Errors
    /// [`ConfigError`] if the name or an option is not valid.
    pub fn new(
        verbs: &'static Verbs,
        prefix: &[u8],
        name: Name,
        options: LockOptions,
    ) -> Result<Self, ConfigError> {
        name.validate()?;
        options.validate()?;
        let kind = verbs.kind;
        let group = name.group();
        let keys = Keys::new(ObjectName { prefix, kind, group, name: name.as_bytes() });
        Ok(Self {
            name,
            options,
            keys,
            verbs,
            share: Share::Exclusive,
            limit: None,
            limit_reported: Arc::default(),
            is_for_asks: false,
            accepts_evictions: verbs.ignores_maxmemory,
        })
    }

    /// The same name, used together with others: as a reader, or with some permits.
    #[must_use]
    pub fn sharing(&self, share: Share) -> Self {
        Self { share, ..self.clone() }
    }

    /// The same with the limit of a semaphore.
    #[must_use]
    pub fn limited(self, limit: u32) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// The same lock, with other verbs of its kind.
    ///
    /// # Panics
    /// If they are of another kind, which has other keys.
    #[must_use]
    pub fn with_verbs(&self, verbs: &'static Verbs) -> Self {
        assert_eq!(verbs.kind, self.verbs.kind, "the verbs of another kind");
        Self { verbs, accepts_evictions: verbs.ignores_maxmemory, ..self.clone() }
    }

    /// The same for the asks of a pool of permits.
    pub(crate) fn for_asks(&self) -> Self {
        Self { is_for_asks: true, ..self.clone() }
    }

    /// The name, as the user gave it.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The keys in Redis.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// How much of it is acquired.
    pub fn share(&self) -> Share {
        self.share
    }

    /// Whether this is a fair lock. Its waiters never share a place in the queue, even under overload.
    pub(crate) fn is_fair_lock(&self) -> bool {
        self.verbs.kind == fair::VERBS.kind
    }

    /// Returns `true` only once for this spec and its clones, so that a differing limit on the server is reported once.
    pub(crate) fn is_first_limit_report(&self) -> bool {
        !self.limit_reported.swap(true, Ordering::Relaxed)
    }

    /// The Redis key that identifies the lock. It determines the cluster slot, and a session batches the periodic
    /// checks of all waiters with the same key.
    pub(crate) fn key(&self) -> &Arc<[u8]> {
        &self.keys.holds
    }

    /// The values that have to be equal for one acquire of a lock to use the grant of another. The options are listed in
    /// full, so that a new option forces a decision here.
    pub(crate) fn terms_of_grant(&self) -> impl Eq + Hash {
        let Self { verbs, share, limit, options, accepts_evictions, .. } = self;
        // Each waiter enforces its own `max_wait` and `keep_turn`, which Redis never sees. Only operators see the label.
        let LockOptions {
            max_wait: _,
            keep_turn: _,
            given,
            label: _,
            lease,
            renewed,
            hold_at_most,
            hold_at_least,
            max_waiters,
            class,
            replicas,
            absence,
        } = options;
        let request =
            (std::ptr::from_ref(*verbs), share, limit, max_waiters, absence, accepts_evictions);
        (
            request,
            (lease, renewed, hold_at_most, given.hold_at_most, hold_at_least, class, replicas),
        )
    }
}

impl fmt::Debug for Spec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spec")
            .field("kind", &self.verbs.kind)
            .field("name", &self.name)
            .field("share", &self.share)
            .finish_non_exhaustive()
    }
}

/// Decides which acquires of one lock admission control may coalesce: one call can answer those with equal keys.
pub(crate) struct CoalescingKey {
    spec: Arc<Spec>,
    /// Whether the acquire joins the queue if the lock is busy; `false` for a try.
    queues: bool,
}

impl CoalescingKey {
    pub(crate) fn new(spec: Arc<Spec>, queues: bool) -> Self {
        Self { spec, queues }
    }

    /// Whether Redis may refuse the acquire instead of queueing it: it is a try, or has `max_waiters`. Coalescing
    /// shares only refusals among such acquires.
    pub(crate) fn may_be_refused(&self) -> bool {
        !self.queues || self.spec.options.max_waiters.is_some()
    }

    /// The values that have to be equal.
    fn parts(&self) -> impl PartialEq {
        // A queue entry stores the label, so sharing an entry requires equal labels. Sharing a refusal does not.
        let label = (!self.may_be_refused()).then_some(&self.spec.options.label);
        (self.queues, self.spec.terms_of_grant(), label)
    }
}

impl PartialEq for CoalescingKey {
    fn eq(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }
}
