//! The fair lock: the scripts of the mutex under keys of its own, and one to cancel waiters. It can wait for waiters
//! that are absent.

use std::ptr;

use crate::call::{Call, Words};
use crate::keys::{Keys, LAYOUT};
use crate::mutex;
use crate::script::{Script, script};
use crate::terms::Terms;
use crate::verbs::Verbs;

static CANCEL: Script = script!("fair/cancel");

/// The scripts that the mutex does not have.
pub static SCRIPTS: &[&Script] = &[&CANCEL];

/// The verbs that every kind has. [`mutex::adopt`] works for it, too.
pub static VERBS: Verbs = Verbs { kind: "fair", trial: None, ..mutex::VERBS };

/// Removes these waiters from the queue. `caller` is the id of this call and its copies: if several calls name the same
/// waiter, only one of them reports it as removed. [`EndedReply`](crate::inspect::EndedReply) reads the reply.
pub fn cancel(keys: &Keys, caller: &str, ids: &[&[u8]], terms: Terms) -> Call {
    VERBS.end(&CANCEL, keys, caller, ids, terms)
}

/// The same call for a master that has only just got the lock, so that waiters may not have subscribed there yet. It
/// skips only those that have expired. `None` unless the call serves the queue of a fair lock.
pub fn for_new_master(call: &Call) -> Option<Call> {
    let places_of_terms = [
        (VERBS.acquire, 0),
        (VERBS.check, 0),
        (VERBS.release, 0),
        (VERBS.force_release, 1),
        (&CANCEL, 1),
    ];
    let (_, place) = places_of_terms.into_iter().find(|(it, _)| ptr::eq(*it, call.script))?;
    let before_name = call.keys.get(0).split(|byte| *byte == b'{').next()?;
    if !before_name.ends_with(format!("{LAYOUT}:{}:", VERBS.kind).as_bytes()) {
        return None;
    }
    let args = Words::new()
        .with_all(call.args.iter().take(place))
        .with(&*[call.args.get(place), b"!"].concat())
        .with_all(call.args.iter().skip(place + 1));
    Some(Call { script: call.script, keys: call.keys.clone(), args })
}
