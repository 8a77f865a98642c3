//! The fair lock: the scripts of the mutex under keys of its own, and one to cancel waiters. It can wait for waiters
//! that are absent.

use std::ptr;

use crate::call::{Call, Word, Words};
use crate::keys::{Keys, LAYOUT};
use crate::mutex;
use crate::script::{Script, script};
use crate::terms::{Acquisition, Mode, Terms};
use crate::verbs::Verbs;

static CANCEL: Script = script!("fair/cancel");

/// The scripts that the mutex does not have.
pub fn scripts() -> [&'static Script; 1] {
    [&CANCEL]
}

/// The verbs that every kind has. [`mutex::adopt`] works for it, too.
pub static VERBS: Verbs = Verbs { kind: "fair", trial: None, ..mutex::VERBS };

/// Removes these waiters from the queue. `caller` is the id of this call and its copies: if several calls name the same
/// waiter, only one of them reports it as removed. [`EndedReply`](crate::inspect::EndedReply) reads the reply.
pub fn cancel(keys: &Keys, caller: &str, ids: &[&[u8]], terms: Terms) -> Call {
    VERBS.end(&CANCEL, keys, caller, ids, terms)
}

/// As [`Verbs::acquire`], for a waiter that is not skipped for `absent_ms` after the call, even if it does not listen.
pub fn acquire_patiently(
    keys: &Keys,
    acquisition: Acquisition<'_>,
    mode: Mode,
    terms: Terms,
    absent_ms: u64,
) -> Call {
    let args = acquisition.acquire_args(&*patient(terms, absent_ms, 0), mode, None);
    Call { script: VERBS.acquire, keys: (VERBS.keys)(keys), args }
}

/// As [`Verbs::check`], for such waiters. `promised_ms` is the server's time until which their previous call made the
/// lock wait, or 0. If Redis has forgotten that, the lock stays closed until then, so that others can return too.
pub fn check_patiently<'a>(
    keys: &Keys,
    waiting: impl IntoIterator<Item = (Acquisition<'a>, u64)>,
    terms: Terms,
    absent_ms: u64,
    promised_ms: u64,
) -> Call {
    let usual = VERBS.check(keys, None, waiting, terms);
    let args = Words::new().with(&*patient(terms, absent_ms, promised_ms));
    Call { args: args.with_all(usual.args.iter().skip(1)), ..usual }
}

/// The same call for a master that has only just got the lock, so that waiters may not have subscribed there yet. It
/// skips only those that have expired. `None` unless the call serves the queue of a fair lock.
#[doc(hidden)]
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

/// The terms of a patient call. See `lib/terms.lua`.
fn patient(terms: Terms, absent_ms: u64, promised_ms: u64) -> Vec<u8> {
    let mut word = Vec::with_capacity(96);
    Terms { wait_ms: terms.wait_ms.max(absent_ms), ..terms }.write_to(&mut word);
    word.extend(format!(" {absent_ms} {promised_ms}").bytes());
    word
}
