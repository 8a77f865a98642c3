//! The holds that the worker is releasing, usually because their guards were dropped.
//!
//! Such a release has another connection, so the session's next acquire can overtake it. An acquire that is refused then
//! waits for the release, and asks again. The worker sends releases in order, so only a lock's latest one matters.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{AcquisitionTable, Acquisitions, Tracked};
use crate::plan::Plan;

impl AcquisitionTable {
    pub(super) fn note_released(&mut self, tracked: &Tracked) {
        let key = tracked.plan.spec.key();
        if self.dropped.get(key) == Some(&tracked.plan.uuid()) {
            self.dropped.remove(key);
        }
        tracked.gone.iter().for_each(CancellationToken::cancel);
    }
}

impl Acquisitions {
    pub(crate) fn note_dropped(&self, plan: &Plan) {
        let mut table = self.table.lock();
        if table.tracked.contains_key(&plan.uuid()) {
            table.dropped.insert(plan.spec.key().clone(), plan.uuid());
        }
    }

    /// A token that is cancelled when the worker's latest release of this lock has ended. `None` if there is none.
    pub(crate) fn pending_release(&self, key: &Arc<[u8]>) -> Option<CancellationToken> {
        let mut table = self.table.lock();
        let uuid = *table.dropped.get(key)?;
        Some(table.tracked.get_mut(&uuid)?.gone.get_or_insert_default().clone())
    }
}
