//! Blocks the user's runtime while a call that was dropped has not been sent yet. The session's thread goes on.

use std::time::Duration;

use leasehold_mutex::Mutex;
use leasehold_runtime::Name;
use tokio::time::sleep;

use super::{Client, drop_after};
use crate::lock_state::LOCK;
use crate::log::log;

impl Client {
    /// Excuses nothing. The server remembers a cancelled request for a minute, and the block may last longer.
    pub(super) async fn drop_request_and_block(&mut self) {
        let name = Name::in_group(LOCK, self.next_label());
        let other = Mutex::new(&self.sessions[0], name).expect("legal options");
        let label = format!("{} #{}", self.name, self.attempts + 1);
        // Behind another call, the request waits for a group.
        let both = async { tokio::join!(biased; other.try_acquire(), self.use_once()) };
        drop(drop_after(1, both).await);
        self.world.checker.gave_up(&label);
        let span = self.one_of(&[1_000, 65_000]);
        log!(self.world, "{label}: drops its request, and blocks its runtime for {span:?}");
        self.process.block_runtime(span);
        // The first pause ends with the block. The second one lets late calls arrive before the shutdown.
        for _ in 0..2 {
            sleep(Duration::from_millis(10)).await;
        }
    }
}
