//! Lets waiting pushes with equal payloads share one copy, as when an event goes to many keys.

use std::sync::{Arc, Weak};

use leasehold_lua::{Call, Words};

use crate::sync::Mutex;

#[derive(Default)]
pub(crate) struct Copies {
    /// The latest call that has kept its payload.
    latest: Mutex<Weak<Call>>,
}

/// The call of a push that waits.
pub(crate) enum StoredCall {
    Whole(Arc<Call>),
    WithoutPayload { call: Call, same_as: Arc<Call> },
}

impl Copies {
    pub(crate) fn store(&self, mut call: Call) -> StoredCall {
        let latest = self.latest.lock().upgrade();
        if let Some(same_as) = latest.filter(|latest| payload(latest) == payload(&call)) {
            call.args = Words::new().with_all(call.args.iter().take(call.args.len() - 1));
            return StoredCall::WithoutPayload { call, same_as };
        }
        let call = Arc::new(call);
        *self.latest.lock() = Arc::downgrade(&call);
        StoredCall::Whole(call)
    }
}

impl StoredCall {
    pub(crate) fn restore(self) -> Arc<Call> {
        match self {
            Self::Whole(call) => call,
            Self::WithoutPayload { mut call, same_as } => {
                call.args.push(payload(&same_as));
                call.into()
            }
        }
    }
}

fn payload(call: &Call) -> &[u8] {
    call.args.iter().last().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use leasehold_lua::queue::Calls;

    use super::*;

    #[test]
    fn equal_payloads_in_a_row_share_a_copy() {
        loom::model(|| {
            let copies = Copies::default();
            let calls = [("1", b"a"), ("2", b"a"), ("3", b"a"), ("4", b"b")]
                .map(|(id, payload)| Calls::new(b"", b"q").push((id, ""), id, None, 1000, payload));
            let stored = calls.clone().map(|call| copies.store(call));
            let is_whole = stored.each_ref().map(|it| matches!(it, StoredCall::Whole(_)));
            assert_eq!(is_whole, [true, false, false, true]);
            assert_eq!(stored.map(|it| it.restore().args.clone()), calls.map(|it| it.args));
            assert_eq!(copies.latest.lock().strong_count(), 0);
        });
    }
}
