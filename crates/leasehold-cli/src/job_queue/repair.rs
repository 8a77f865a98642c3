//! `repair`: rebuilds a damaged queue from its stored jobs.

use std::io::{Write, stderr};
use std::time::Duration;

use clap::Args;
use leasehold::queue::{RepairError, RepairEvent};
use leasehold::{BackendError, Session};
use leasehold_lua::queue::repair::{Stray, stray};
use leasehold_runtime::engine::in_quotes;
use leasehold_runtime::engine::masters::{Master, OpenSlot, slot_of};
use serde::Serialize;

use super::target::{Target, count_jobs};
use crate::failure::{BUSY, Failure, UNAVAILABLE};
use crate::messages::say;
use crate::release::NOTHING_DONE;
use crate::resharding::{Warn, first_key, open_slot_text, strays_of};
use crate::signals::Signals;
use crate::times::uptime;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// After a signal, the release of the repair's lock gets this long.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args)]
#[command(
    after_help = "Pause the queue first. Producers can go on, unless its keys were copied or restored from different moments.\n\
    Once a job has moved, the pause lasts for seven days.\n\
    Resume the queue only after a repair has succeeded, or jobs can run out of order.\n\n\
    Exit codes: 0 repaired or healthy, 1 it needs a step from you, 64 wrong arguments, 69 unfinished because of Redis,\n\
    75 another repair or a job is still running"
)]
pub(crate) struct Repair {
    #[command(flatten)]
    target: Target,
    /// Also fetch the jobs that a resharding has left on this master (HOST:PORT), and then remove the queue's keys there
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
}

#[derive(Default, Serialize)]
struct Repaired {
    changed: u64,
    lost: u64,
    unblocked_keys: Vec<String>,
    damaged: bool,
}

impl Repair {
    pub(super) async fn run(self, session: &Session) -> Result<u8, Failure> {
        let Self { target, from } = self;
        let queue = target.open(session)?;
        let node = match from {
            Some(address) => Some(importing_node(session, &target.queue, &address).await?),
            None => None,
        };
        let mut repaired = Repaired::default();
        let mut shown_at = uptime();
        let mut report = |event: RepairEvent<'_>| repaired.note(event, &mut shown_at);
        let mut signals = Signals::receive()?;
        let ended = tokio::select! {
            ended = Box::pin(queue.repair_from(node.as_ref(), &mut report)) => Ok(ended),
            signal = signals.next_fatal() => Err(signal),
        };
        if repaired.lost > 0 {
            say(format!("skipped {} whose payloads are lost", count_jobs(repaired.lost)));
        }
        repaired.changed = match ended {
            Ok(ended) => ended.map_err(failure_of)?,
            Err(signal) => {
                say("the repair is unfinished; repeat it before you resume the queue");
                drop(session.shutdown(SHUTDOWN_TIMEOUT).await); // Otherwise the lock expires.
                return Err(Failure::of_signal(signal));
            }
        };
        repaired.damaged = queue.status().await?.is_damaged;
        let strays = strays_of(session, &target.queue, Warn::Always).await;
        strays.iter().for_each(say);
        // The damage may be going on. Otherwise a repeat finds nothing.
        let needs_repeat = repaired.damaged && repaired.changed > 0;
        if needs_repeat {
            say("the queue is still damaged; repeat the repair before you resume it");
        } else if repaired.damaged {
            say(
                "the queue counts as damaged until you resume it, and workers have skipped its lost jobs",
            );
        } else if strays.is_empty() {
            say("the queue stays paused until you resume it");
        }
        target.output.print(repaired, |it| format!("brought back {}", count_jobs(it.changed)))?;
        Ok(if strays.is_empty() && !needs_repeat { 0 } else { NOTHING_DONE })
    }
}

impl Repaired {
    fn note(&mut self, event: RepairEvent<'_>, shown_at: &mut Duration) {
        let line = match event {
            RepairEvent::Progress { checked, restored, .. }
                if uptime() >= *shown_at + PROGRESS_INTERVAL =>
            {
                *shown_at = uptime();
                format!("checked {checked} items, and handled {}", count_jobs(restored))
            }
            RepairEvent::PauseExtended => {
                "jobs have moved, so the pause now lasts for seven days; resume only after a repair has succeeded".into()
            }
            RepairEvent::Waiting(key) => format!("waiting for the running job of the key {key}", key = in_quotes(key)),
            RepairEvent::Unblocked(key) => {
                self.unblocked_keys.push(key.into());
                format!("unblocking the key {key}, because its failed job is no longer first", key = in_quotes(key))
            }
            RepairEvent::Lost(count) => return self.lost += count,
            RepairEvent::Progress { .. } | _ => return,
        };
        // `say` would drop lines if there are many.
        drop(writeln!(stderr(), "leasehold: {line}"));
    }
}

/// The master at `address`, if it is ready to hand over the queue's keys. The address is not repeated, in case it is a URL
/// with a password (I19).
async fn importing_node(session: &Session, queue: &str, address: &str) -> Result<Master, Failure> {
    let key = first_key(session, queue);
    let slot = slot_of(session, &key).ok_or(Failure::usage("--from needs --cluster"))?;
    let mut others = Master::all(session).await?;
    others.retain(|master| !master.owns(&key));
    let owner = Master::of(session, &key);
    let Some(node) = others.iter().find(|master| master.to_string() == address) else {
        owner.node_list().await?; // Without that permission, the masters without slots are missing.
        let others = Vec::from_iter(others.iter().map(Master::to_string)).join(", ");
        return Err(Failure::usage(format!(
            "--from needs a master of this cluster other than {owner}, which owns the slot {slot}: one of {others}"
        )));
    };
    // The node comes first: if it has missed a failover, the session may take a dead master for the owner.
    let is_importing = node.is_importing(&stray(&key, Stray::Count)).await;
    let is_importing = is_importing.map_err(|error| explain_refusal(node, slot, error))?;
    let at_owner = owner.node_list().await?;
    if at_owner.open_slots.contains(&OpenSlot::Migrating(slot)) {
        return Err(Failure::new(NOTHING_DONE, open_slot_text(&owner, OpenSlot::Migrating(slot))));
    }
    if !is_importing {
        let text = format!(
            "{node} shows its keys only while it imports their slot; send it this command, and repeat the repair: \
             CLUSTER SETSLOT {slot} IMPORTING {}",
            at_owner.id.escape_debug()
        );
        return Err(Failure::new(NOTHING_DONE, text));
    }
    Ok(node.clone())
}

fn explain_refusal(node: &Master, slot: u16, error: BackendError) -> Failure {
    if !error.to_string().contains("CLUSTERDOWN") {
        return error.into();
    }
    let text = format!(
        "{node}: {error}; if the other masters work, this node has missed a failover of the owner of the slot {slot}; \
         don't restart it, but send it the new owner as in \"Moving a job queue\" in the guide, and repeat the repair"
    );
    Failure::new(UNAVAILABLE, text)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others are about the server")]
fn failure_of(error: RepairError) -> Failure {
    let code = match error {
        RepairError::NotPaused | RepairError::NoRoom => NOTHING_DONE,
        RepairError::Busy | RepairError::StillRunning { .. } => BUSY,
        _ => UNAVAILABLE,
    };
    Failure::new(code, error.to_string())
}
