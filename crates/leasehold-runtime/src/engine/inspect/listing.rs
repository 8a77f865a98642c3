//! Lists all holds or all waiters of a lock, in calls of bounded size (I18).
//!
//! Each page continues after the score and id of the previous page's last entry (`lib/page.lua`). A waiter keeps its
//! ticket, and a renewal only raises a deadline (I4), so no entry moves behind the cursor: each one that exists throughout
//! is listed. A renewed hold may come up again, and is kept only once.

use std::collections::HashSet;

use leasehold_lua::inspect::{Inspection, Listed, QueueReply, Waiting};

use super::Inspect;
use crate::engine::ask;
use crate::error::{BackendError, BackendErrorKind};
use crate::holder::{Holder, Waiter};

/// A page takes the server about two milliseconds.
const MAX_PAGE_LENGTH: u32 = 500;

/// Renewals put holds ahead of the cursor again. A listing gives up after this multiple of the expected page count.
const MAX_PASSES: u64 = 16;

impl Inspect {
    /// All holders.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused a call or did not answer, or answers too slowly to keep up with the renewals.
    pub async fn all_holders(&self) -> Result<Vec<Holder>, BackendError> {
        let mut page = self.page_of_holds(MAX_PAGE_LENGTH, None).await?;
        let pages = page.unlisted.div_ceil(MAX_PAGE_LENGTH.into()) + 1;
        let mut seen = HashSet::new();
        let mut holders = Vec::new();
        for _ in 0..pages * MAX_PASSES {
            let cursor = cursor_of(&page.holds);
            for listed in page.holds {
                if seen.insert(listed.id.clone()) {
                    holders.push(Holder::new(listed, page.now_us));
                }
            }
            let Some(last) = cursor else { return Ok(holders) };
            page = self.page_of_holds(MAX_PAGE_LENGTH, Some(&last)).await?;
        }
        let why = "the holds are renewed faster than they can be listed; try from a closer machine";
        Err(BackendError::new(BackendErrorKind::Unreachable, why))
    }

    /// All waiters, in their order.
    ///
    /// # Errors
    /// [`BackendError`] if Redis refused a call or did not answer.
    pub async fn all_waiters(&self) -> Result<Vec<Waiter>, BackendError> {
        let mut page = self.page_of_waiters(None).await?;
        let QueueReply { now_us: began_us, length, .. } = page;
        let mut seen = HashSet::new();
        let mut waiters = Vec::new();
        loop {
            let cursor = cursor_of(&page.waiting);
            for waiting in page.waiting {
                if seen.insert(waiting.id.clone()) {
                    waiters.push(Waiter::new(waiters.len() as u64, waiting, page.now_us));
                }
            }
            // Stop at waiters that joined after the listing began. Their ticket (the time of joining) is not proof
            // enough, because the clock may have been set back.
            let is_new = |last: &Waiting| last.ticket > began_us && waiters.len() as u64 >= length;
            let Some(last) = cursor.filter(|last| !is_new(last)) else { return Ok(waiters) };
            page = self.page_of_waiters(Some(&last)).await?;
        }
    }

    pub(super) async fn page_of_holds(
        &self,
        most: u32,
        after: Option<&Listed>,
    ) -> Result<Inspection, BackendError> {
        let call = |_| self.spec.verbs.inspect(self.spec.keys(), most, after);
        loop {
            let found = Inspection::decode(&ask(&self.session, call).await?)?;
            if !found.again {
                return Ok(found);
            }
        }
    }

    async fn page_of_waiters(&self, after: Option<&Waiting>) -> Result<QueueReply, BackendError> {
        let call = |_| self.spec.verbs.queue(self.spec.keys(), MAX_PAGE_LENGTH, after);
        Ok(QueueReply::decode(&ask(&self.session, call).await?)?)
    }
}

/// The last entry of a full page. A shorter page is the final one.
fn cursor_of<T: Clone>(page: &[T]) -> Option<T> {
    page.get(MAX_PAGE_LENGTH as usize - 1).cloned()
}
