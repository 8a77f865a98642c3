//! Keeps an acquire from being refused for a guard that its own session has just dropped.

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::wait::Wait;
use crate::handle::Core;
use crate::plan::Spec;

/// The releases that were under way when an acquire began.
pub(crate) struct OwnReleases(Vec<CancellationToken>);

impl OwnReleases {
    /// An acquire that may queue needs none, because the release hands it the lock. If others fill the queue, a second call
    /// would let later acquires overtake it.
    pub(crate) fn before<'a>(
        core: &Core,
        specs: impl IntoIterator<Item = &'a Spec>,
        wait: Wait,
    ) -> Self {
        let may_be_refused = |spec: &&Spec| !wait.queues || spec.options.max_waiters == Some(0);
        let specs = specs.into_iter().filter(may_be_refused);
        Self(specs.filter_map(|spec| core.acquisitions.pending_release(spec.key())).collect())
    }

    /// After a refusal: waits for them, and returns whether to ask once more. Half of the time is kept for that.
    pub(crate) async fn await_once(&mut self, wait: Wait) -> bool {
        let releases = std::mem::take(&mut self.0);
        let ended = async {
            for release in &releases {
                release.cancelled().await;
            }
        };
        !releases.is_empty() && Box::pin(timeout(wait.until.left() / 2, ended)).await.is_ok()
    }
}
