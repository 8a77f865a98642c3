//! The verbs of everything that can be held, and the calls that they make.

use crate::call::{Call, Words};
use crate::inspect::{Listed, Waiting};
use crate::keys::Keys;
use crate::script::Script;
use crate::terms::{Acquisition, Limit, Mode, Share, Terms, WaiterTerms, alone};

/// The scripts of one kind, and the keys that they take.
///
/// Only semaphores have a limit. The first use sets it, unless the verbs are [`LOWEST`](crate::semaphore::LOWEST).
#[derive(Debug)]
pub struct Verbs {
    /// Part of the keys, so objects of different kinds may have the same name.
    pub kind: &'static str,
    pub(crate) acquire: &'static Script,
    pub(crate) check: &'static Script,
    pub(crate) release: &'static Script,
    pub(crate) renew: &'static Script,
    pub(crate) inspect: &'static Script,
    pub(crate) queue: &'static Script,
    pub(crate) force_release: &'static Script,
    pub(crate) keys: fn(&Keys) -> Words,
    pub(crate) renewal_keys: fn(&Keys) -> Words,
    pub(crate) limit_sign: Option<u8>,
    /// Whether a server at its `maxmemory` accepts acquires without `max_waiters`.
    pub ignores_maxmemory: bool,
    /// How the preflight tries its scripts. `None` if they are those of another kind.
    pub(crate) trial: Option<TrialPlan>,
}

/// One acquisition holds, and another one waits for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TrialPlan {
    /// Stands before the name of a verb, as in "a semaphore's release".
    pub(crate) whose: &'static str,
    /// Of the holder and of the waiter.
    pub(crate) shares: [Share; 2],
    pub(crate) limit: Option<u32>,
}

impl Verbs {
    /// The name in metrics and traces for a lock of this kind that is acquired in this way.
    pub fn primitive(&self, share: Share) -> &'static str {
        match (self.kind, share) {
            ("fair", _) => "fair_lock",
            ("quorum", _) => "quorum_lock",
            ("rwlock", Share::Read) => "read_lock",
            ("rwlock", _) => "write_lock",
            (kind, _) => kind,
        }
    }

    pub(crate) fn limit(&self, number: u32) -> Limit {
        Limit { number, sign: self.limit_sign }
    }

    /// Acquires, or enters the queue.
    pub fn acquire(
        &self,
        keys: &Keys,
        limit: Option<u32>,
        acquisition: Acquisition<'_>,
        mode: Mode,
        terms: impl Into<WaiterTerms>,
    ) -> Call {
        let terms = terms.into();
        let limit = limit.map(|number| self.limit(number));
        let args = match (mode, self.ignores_maxmemory) {
            (Mode::Try, true) => acquisition.acquire_args(terms, "try!", limit),
            (Mode::Wait { max_waiters: None }, true) => {
                acquisition.acquire_args(terms, "wait!", limit)
            }
            _ => acquisition.acquire_args(terms, mode, limit),
        };
        Call { script: self.acquire, keys: (self.keys)(keys), args }
    }

    /// Checks the waiters that a session has for one object, each with its ticket. Ticket 0 leads to the tail.
    pub fn check<'a>(
        &self,
        keys: &Keys,
        limit: Option<u32>,
        waiting: impl IntoIterator<Item = (Acquisition<'a>, u64)>,
        terms: impl Into<WaiterTerms>,
    ) -> Call {
        let limit = limit.map(|number| self.limit(number));
        let mut args = Words::new().with(terms.into()).with_all(limit);
        for (Acquisition { id, owner, note, .. }, ticket) in waiting {
            args = args.with(id).with(ticket).with(owner).with(note);
        }
        Call { script: self.check, keys: (self.keys)(keys), args }
    }

    /// Releases a hold or leaves the queue. `late`: an acquire of it may still arrive.
    pub fn release(
        &self,
        keys: &Keys,
        id: &[u8],
        late: bool,
        at_least_ms: u64,
        terms: Terms,
    ) -> Call {
        let args = alone(terms).with(u32::from(late)).with(at_least_ms).with(id);
        Call { script: self.release, keys: (self.keys)(keys), args }
    }

    /// The same, but the lock stays closed for `rest_ms` from the release, whenever it was granted.
    pub fn release_and_close(
        &self,
        keys: &Keys,
        id: &[u8],
        late: bool,
        rest_ms: u64,
        terms: Terms,
    ) -> Call {
        let from_now = if rest_ms == 0 { "0".to_owned() } else { format!("-{rest_ms}") };
        let args = alone(terms).with(u32::from(late)).with(&*from_now).with(id);
        Call { script: self.release, keys: (self.keys)(keys), args }
    }

    /// Leaves the queue, but keeps a hold. The reply is that of an acquire if the lock is held, and otherwise that of a
    /// release.
    pub fn leave(&self, keys: &Keys, id: &[u8], late: bool, terms: Terms) -> Call {
        let args = alone(terms).with(u32::from(late)).with("keep").with(id);
        Call { script: self.release, keys: (self.keys)(keys), args }
    }

    /// Renews one hold. [Join](Call::join) such calls to renew many.
    pub fn renew(&self, keys: &Keys, id: &[u8], lease_ms: u64) -> Call {
        let args = Words::new().with(id).with(lease_ms);
        Call { script: self.renew, keys: (self.renewal_keys)(keys), args }
    }

    /// The same for a slot that is moving. A cluster then refuses a call if one of its keys is missing, and `:gone`
    /// usually is. So this names a hash of the hold in its place, which the scripts treat as a `:gone` without marks.
    pub fn renew_in_moving_slot(&self, keys: &Keys, id: &[u8], lease_ms: u64) -> Call {
        let mut call = self.renew(keys, id, lease_ms);
        let has_notes = call.keys.iter().any(|key| key == &*keys.notes);
        let hash = if has_notes { &*keys.notes } else { &*keys.holds };
        let existing = call.keys.iter().map(|key| if key == &*keys.gone { hash } else { key });
        call.keys = Words::new().with_all(existing);
        call
    }

    /// Lists at most `most` holds: those that end first, or those `after` a listed one. Some of those with its deadline may
    /// be listed again. A mutex has at most 64 holds, and always begins with the first.
    /// [`Inspection`](crate::inspect::Inspection) reads the reply.
    pub fn inspect(&self, keys: &Keys, most: u32, after: Option<&Listed>) -> Call {
        let mut args = Words::from([most]);
        if let Some(last) = after {
            let member = [if last.cooling { &b"-"[..] } else { b"" }, &last.id].concat();
            args = args.with(last.deadline_ms).with(&*member);
        }
        Call { script: self.inspect, keys: (self.keys)(keys), args }
    }

    /// Lists at most `most` waiters: the first ones, or those `after` a listed one.
    /// [`QueueReply`](crate::inspect::QueueReply) reads the reply.
    pub fn queue(&self, keys: &Keys, most: u32, after: Option<&Waiting>) -> Call {
        let mut args = Words::from([most]);
        if let Some(last) = after {
            args = args.with(last.ticket).with(&*last.id);
        }
        Call { script: self.queue, keys: Words::from([&*keys.queue, &keys.timeouts]), args }
    }

    /// Ends the holds of these acquisitions. `caller` is the id of this call and its copies: if several calls name the
    /// same hold, only one of them reports it as ended. [`EndedReply`](crate::inspect::EndedReply) reads the reply.
    pub fn force_release(&self, keys: &Keys, caller: &str, ids: &[&[u8]], terms: Terms) -> Call {
        self.end(self.force_release, keys, caller, ids, terms)
    }

    pub(crate) fn end(
        &self,
        script: &'static Script,
        keys: &Keys,
        caller: &str,
        ids: &[&[u8]],
        terms: Terms,
    ) -> Call {
        let args = Words::new().with(caller).with(terms).with_all(ids);
        Call { script, keys: (self.keys)(keys), args }
    }
}
