//! Waiting until a majority has confirmed a renewal (I24).

use std::sync::Arc;
use std::time::Duration;

use crate::backend::Failure;
use crate::clock::{Backoff, Moment, now, sleep_until};
use crate::state::{Gate, HoldState, Unconfirmed};

/// Asks for a confirmation, and again while the server does not answer, until `until`.
pub(super) async fn confirm(
    gate: &Gate,
    state: &Arc<HoldState>,
    lease: Duration,
    is_new: bool,
    until: Moment,
) -> Result<(), Unconfirmed> {
    let mut pauses = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
    let mut last = Failure::timed_out();
    let asking = async {
        loop {
            match gate.ask(state, lease, is_new, until).await {
                Err(Unconfirmed::Failed(failure)) if failure.transient => last = failure,
                answer => return answer,
            }
            sleep_until(now().plus(pauses.pause())).await;
        }
    };
    let answer = tokio::select! {
        biased;
        answer = asking => Some(answer),
        () = state.ended.cancelled() => Some(Err(Unconfirmed::Gone)),
        () = sleep_until(until) => None,
    };
    match answer {
        // The caller needs to know why its grant has run out.
        Some(Err(Unconfirmed::Gone)) if is_new && !last.timed_out && state.deadline().passed() => {
            Err(Unconfirmed::Failed(last))
        }
        Some(answer) => answer,
        // The worker may be waiting for replicas that are known to be missing.
        None => {
            let hindrance = gate.hindrance().filter(|_| is_new && last.timed_out);
            Err(hindrance.unwrap_or(Unconfirmed::Failed(last)))
        }
    }
}
