//! Polls topics: things that tasks wait for without holding them, such as latches.
//!
//! One poll (a `Look`) serves all tasks of the session that wait for the topic. It registers the session for the
//! topic's message, and reads the state in case that message is lost (I11). `state/topics.rs` keeps the waiting tasks.
//!
//! While the server has a backlog, the poll of a latch may give way (`routine.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::checks::check_delay;
use super::grants::Grants;
use super::routine::{EXPIRY_LOOKAHEAD_MS, postpone_poll};
use crate::backend::Failure;
use crate::clock::now;
use crate::handle::{Core, Task};
use crate::ops::{Caller, send};
use crate::plan::{Listener, ONGOING};
use crate::state::{Registration, Run};

/// Polls a topic once, and schedules the next poll.
pub(super) async fn look(grants: Grants, key: Arc<[u8]>, run: Run) {
    let core = &grants.core;
    if let Some(next) = postpone_poll(&grants, &key) {
        return run.next_at(next);
    }
    let Some(due) = core.topics.begin_poll(&key, run) else { return };
    let topic = &due.registration.topic;
    let is_routine = topic.has_routine_polls();
    let mut terms = core.terms();
    let regular_ms = terms.check_ms;
    if is_routine {
        terms.check_ms = EXPIRY_LOOKAHEAD_MS;
    }
    let call = topic.look(listener(core, &due.registration), terms);
    core.counters.looks.fetch_add(1, Ordering::Relaxed);
    let began = now();
    let _permit = core.permits.for_poll(&key).await;
    let sent = now();
    let reply = core.background.call(&call, core.settings.timeouts.response).await;
    let unused = match reply.and_then(|reply| topic.read(&reply).map_err(Failure::unreadable)) {
        Ok(look) => {
            core.topology.health(&core.topology.master_of(&key)).note_check(began, sent);
            if !is_routine || look.check_ms < EXPIRY_LOOKAHEAD_MS {
                core.topics.require_poll(&key);
            }
            // A message should have come first. While the inbox counts as alive, the polls of other topics may give way.
            if is_routine && !due.is_first() && look.news.state != ONGOING {
                core.inboxes.expect_message(&key);
            }
            let check_ms = if is_routine { look.check_ms.min(regular_ms) } else { look.check_ms };
            let usual = now().plus(check_delay(core, check_ms));
            let next = match core.topology.is_mute_at(&key) {
                true => Some(grants.pace.polled(&key, None, usual)),
                false => core.inboxes.is_up_for(&key).then_some(usual),
            };
            core.topics.poll_answered(&due, &look, next)
        }
        Err(failure) => {
            core.note_failure(&key, &failure);
            core.topics.poll_failed(&due, &failure)
        }
    };
    if let Some(registration) = unused {
        grants.give(Task::Leave(registration));
    }
}

fn listener<'a>(core: &'a Core, registration: &'a Registration) -> Listener<'a> {
    Listener { uuid: &registration.uuid, inbox: &core.identity.inbox }
}

/// Removes the session from a topic's listeners. Retries until the registration would have expired anyway.
pub(super) async fn leave(core: Arc<Core>, registration: Registration) {
    if !core.topology.opening.is_open() {
        return; // It was never sent.
    }
    let call = registration.topic.leave(listener(&core, &registration));
    let until = now().plus(core.settings.waiter_deadline);
    drop(send(&core, Caller::Worker, &call.into(), until).await);
}
