//! The queue between callers and the batcher's sender task, which takes their calls out in batches.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use leasehold_lua::Call;

use super::batch::QueuedCall;
use crate::sync::Mutex;

/// Like a channel, but its only receiver can wait for several calls without being woken by each of them.
#[derive(Default)]
pub(in crate::backend) struct CallQueue(Mutex<CallQueueState>);

#[derive(Default)]
struct CallQueueState {
    calls: VecDeque<QueuedCall>,
    /// The queue length that the receiver waits for, and the receiver's waker.
    wanted: Option<(usize, Waker)>,
    /// How many batches from this queue have been answered, or have failed.
    ended: u64,
}

impl CallQueue {
    /// Adds a call, and returns the receiver's waker if enough calls are queued. Waking can be slow, so the caller does
    /// it without holding a lock.
    #[must_use]
    pub(super) fn push(&self, call: QueuedCall) -> Option<Waker> {
        let CallQueueState { calls, wanted, .. } = &mut *self.0.lock();
        calls.push_back(call);
        wanted.take_if(|(wanted, _)| calls.len() >= *wanted).map(|(_, receiver)| receiver)
    }

    pub(super) fn len(&self) -> usize {
        self.0.lock().calls.len()
    }

    pub(in crate::backend) fn contains(&self, call: &Arc<Call>) -> bool {
        self.0.lock().calls.iter().any(|waiting| Arc::ptr_eq(&waiting.call, call))
    }

    pub(super) fn batch_ended(&self) {
        self.0.lock().ended += 1;
    }

    /// The number of finished batches. It stops growing if the sender task is stalled.
    pub(in crate::backend) fn progress(&self) -> u64 {
        self.0.lock().ended
    }

    /// Waits until at least `min` calls are queued.
    pub(super) fn has(&self, min: usize) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            let mut inner = self.0.lock();
            if inner.calls.len() >= min {
                return Poll::Ready(());
            }
            inner.wanted = Some((min, context.waker().clone()));
            Poll::Pending
        })
    }

    /// Takes up to `max` calls from the front, and stops after the first call for which `is_last` is true.
    pub(super) fn take(
        &self,
        max: usize,
        is_last: impl Fn(&QueuedCall) -> bool,
    ) -> Vec<QueuedCall> {
        let calls = &mut self.0.lock().calls;
        let last = calls.iter().take(max).position(is_last);
        calls.drain(..last.map_or(max.min(calls.len()), |last| last + 1)).collect()
    }
}
