//! Refuses acquires and pushes while an open session's address leads to several masters (I1).
//!
//! The check takes nine connections, so it needs a sign: a subscription that calls don't see, or greetings that return to a
//! former master.

use std::time::Duration;

use tokio::time::sleep;

use super::master::Master;
use crate::backend::Address;
use crate::clock::Backoff;
use crate::handle::Core;
use crate::ops::find_several_masters;

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// A balancer may send few connections to one of the masters, so one check can miss it.
const CLEAN_CHECKS: usize = 4;

/// Runs until it is aborted.
pub(super) async fn watch(Master { core, server, incarnation }: Master<'_>) {
    let mut checked = 0;
    loop {
        let changed = incarnation.changed.notified();
        if incarnation.has_returned() && incarnation.number() != checked {
            Box::pin(refuse_while_several_masters(core, server)).await;
            checked = incarnation.number();
            sleep(MAX_INTERVAL).await;
        } else {
            changed.await;
        }
    }
}

pub(super) async fn refuse_while_several_masters(core: &Core, server: &Address) {
    let abilities = &core.topology.abilities;
    let mut backoff = Backoff::new(MIN_INTERVAL, MAX_INTERVAL);
    let mut checks_left = 1;
    while checks_left > 0 {
        checks_left -= 1;
        if let Some(error) = find_several_masters(core, server).await {
            abilities.set_several_masters(Some(error));
            checks_left = CLEAN_CHECKS;
            sleep(backoff.next_delay()).await;
        }
    }
    if abilities.several_masters().is_some() {
        // The old connections may lead to the master that has been taken out.
        core.background.disconnect(server);
        core.commands.disconnect(server);
        abilities.set_several_masters(None);
    }
}
