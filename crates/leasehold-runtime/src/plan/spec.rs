//! The lock to acquire, and how.

use std::fmt;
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
        let (kind, group) = (verbs.kind, name.group());
        let keys = Keys::new(ObjectName { prefix, kind, group, name: name.as_bytes() });
        Ok(Self {
            name,
            options,
            keys,
            verbs,
            share: Share::Exclusive,
            limit: None,
            limit_reported: Arc::default(),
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
        Self { verbs, ..self.clone() }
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

    /// Each of its waiters has a place of its own, however many there are.
    pub(crate) fn is_fair_lock(&self) -> bool {
        self.verbs.kind == fair::VERBS.kind
    }

    /// Whether the server's limit is reported for the first time, if it differs.
    pub(crate) fn is_first_limit_report(&self) -> bool {
        !self.limit_reported.swap(true, Ordering::Relaxed)
    }

    /// The key that stands for the lock: it determines the cluster slot, and waiters with equal keys ask the server
    /// together.
    pub(crate) fn key(&self) -> &Arc<[u8]> {
        &self.keys.holds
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

/// What an acquire asks of its lock. One call can answer several acquires with equal keys.
pub(crate) struct CoalescingKey {
    spec: Arc<Spec>,
    queues: bool,
}

impl CoalescingKey {
    pub(crate) fn new(spec: Arc<Spec>, queues: bool) -> Self {
        Self { spec, queues }
    }

    /// Whether the acquire is a try, or has `max_waiters`. Such acquires share only refusals.
    pub(crate) fn may_be_refused(&self) -> bool {
        !self.queues || self.spec.options.max_waiters.is_some()
    }

    fn parts(&self) -> impl PartialEq {
        let Spec { verbs, share, limit, options, .. } = &*self.spec;
        // Each waiter watches its own `max_wait` and `keep_turn`, which Redis never sees.
        let LockOptions {
            max_wait: _,
            keep_turn: _,
            given: _,
            lease,
            renewed,
            hold_at_most,
            hold_at_least,
            max_waiters,
            label,
            class,
            replicas,
            absence,
        } = options;
        // A place stores its label, and a refusal stores nothing.
        let label = (!self.may_be_refused()).then_some(label);
        let request = (std::ptr::from_ref(*verbs), share, limit, self.queues, max_waiters, absence);
        let hold = (lease, renewed, hold_at_most, hold_at_least, label, class, replicas);
        (request, hold)
    }
}

impl PartialEq for CoalescingKey {
    fn eq(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }
}
