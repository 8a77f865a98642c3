//! The model of multi-locks.

use leasehold_lua::multi::{MultiReply, Taken};

use super::holds::Room;
use super::{Kind, Lock};
use crate::client::{Client, Request};

/// A member of a multi-lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part {
    pub(crate) lock: usize,
    pub(crate) client: Client,
    pub(crate) request: Request,
}

/// Acquires all members or none. It never overtakes waiters.
pub(crate) fn take_all(locks: &mut [Lock], parts: &[Part]) -> MultiReply {
    let (mut missing, mut refusal) = (None, None);
    for (which, part) in (0..).zip(parts) {
        if locks[part.lock].held(&part.client).is_none() {
            missing = missing.or(Some(which));
            refusal = refusal.or_else(|| locks[part.lock].refuses(which, part));
        }
    }
    let some_are_held = parts.iter().any(|part| locks[part.lock].held(&part.client).is_some());
    match (missing, refusal) {
        (Some(which), _) if some_are_held => return MultiReply::Torn { which },
        (_, Some(refusal)) => return refusal,
        (Some(_), None) => {
            let take = |part: &Part| locks[part.lock].take(&part.client, part.client.lease_ms);
            parts.iter().for_each(take);
        }
        (None, None) => {}
    }
    let taken = |part: &Part| {
        let lock = &mut locks[part.lock];
        let hold = lock.held(&part.client).expect("it holds");
        let is_limited = lock.kind == Kind::Semaphore;
        let limit = if is_limited { lock.limit_for(&part.client, part.request) } else { 0 };
        Taken { token: lock.token_of(&hold), left_ms: hold.until_ms - lock.now_ms(), limit }
    };
    let holds = parts.iter().map(taken).collect();
    MultiReply::Taken { now_us: locks[0].now_us, holds }
}

impl Lock {
    fn refuses(&mut self, which: u64, Part { client, request, .. }: &Part) -> Option<MultiReply> {
        if self.is_cancelled(client) || self.cools(client) {
            return Some(MultiReply::Cancelled { which });
        }
        if self.kind == Kind::Semaphore {
            self.limit_for(client, *request);
        }
        if self.may_join(client) {
            return self.is_crowded(client).then_some(MultiReply::TooManyEntries { which });
        }
        let left_ms = self.left_ms().max(1);
        match self.room(client) {
            Room::Never => Some(MultiReply::NeverFits { which }),
            Room::Free if self.waiters.is_empty() => None,
            Room::Free | Room::Taken => Some(MultiReply::Busy { which, left_ms, again: false }),
        }
    }
}
