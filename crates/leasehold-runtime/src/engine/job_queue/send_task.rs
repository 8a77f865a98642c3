//! The task that sends a send queue's waiting pushes, and polls those in flight.
//!
//! It runs on their callers' runtime, so its pushes follow the earlier ones on the same connection.

use futures_util::StreamExt;
use futures_util::future::poll_immediate;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use crate::state::{SendQueueReceiver, SendStep};
use crate::tokio_quirks::{spawn_for_others, unconstrained, yield_to_ready_tasks};

/// The task sends this much before it lets the connection and the callers run. If the runtime rests while its caller handles
/// each result, that leaves few pushes in flight to time out. Less would slow the bursts of a busy runtime.
const BYTES_PER_YIELD: usize = 2 * 1024 * 1024;

/// Direct pushes reach about this many in one round of the scheduler. After a stall, a slower send queue would never catch
/// up with a load that they can carry.
const PUSHES_PER_YIELD: usize = 256;

/// The session's thread sends the pushes that wait for replicas. They don't time out while this runtime rests, and callers
/// can make far more of them in a round.
const CONFIRMED_PUSHES_PER_YIELD: usize = 2048;

pub(super) fn spawn(send_queue: SendQueueReceiver, has_replicas: bool) {
    let pushes_per_yield = if has_replicas { CONFIRMED_PUSHES_PER_YIELD } else { PUSHES_PER_YIELD };
    // It yields by itself. A task that tokio's budget has suspended would stall if a caller then blocked the thread.
    spawn_for_others(unconstrained(run(send_queue, pushes_per_yield)));
}

async fn run(mut send_queue: SendQueueReceiver, pushes_per_yield: usize) {
    let mut in_flight = FuturesUnordered::new();
    let mut weight = 0;
    while let Some(step) = send_queue.next_step(in_flight.is_empty()) {
        match step {
            SendStep::Send(push, permit) => {
                weight += push.bytes.max(BYTES_PER_YIELD / pushes_per_yield);
                in_flight.extend((push.dispatch)(Ok(permit)));
                // If callers keep giving up, there is always room and more to send.
                poll_immediate(in_flight.next()).await;
            }
            SendStep::Overdue(number, error) => {
                if poll_immediate(in_flight.next()).await.flatten().is_none() {
                    send_queue.fail(number, error);
                }
            }
            SendStep::Sleep { longest, woken } => tokio::select! {
                biased;
                Some(()) = in_flight.next() => {}
                _ = timeout(longest, woken) => {}
            },
        }
        if weight >= BYTES_PER_YIELD {
            weight = 0;
            yield_to_ready_tasks().await;
        }
    }
}
