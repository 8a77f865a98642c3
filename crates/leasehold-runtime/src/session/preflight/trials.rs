//! The preflight's trials: checks that run the real scripts on throwaway locks with random names.
//!
//! They test the Redis user's permissions, the hand-over of a released lock to a waiter, and batched renewals.

use std::collections::HashMap;
use std::time::Duration;

use leasehold_lua::mutex::VERBS;
use leasehold_lua::reply::{CheckAnswer, CheckReply, RenewReply};
use leasehold_lua::trial;
use leasehold_lua::wire::{Push, acquisition_id};
use leasehold_lua::{Acquisition, Call, Keys, Mode, Share};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::examined::{Examined, refusal};
use super::findings::Severity::{Good, Note, Problem, Warning};
use super::findings::{Assessment, unknown};
use crate::backend::SubscriptionEvent;
use crate::error::{BackendError, BackendErrorKind};
use crate::random::random;

/// Long enough for all calls of a trial, even if the server is far away.
pub(super) const LEASE_MS: u64 = 5_000;

/// If a proxy hides two shards, the chance that this many locks all land on the same shard is below 1%.
const RENEWAL_SAMPLE_SIZE: u16 = 8;

/// If this many random locks of a master are all in moving slots, hardly any of its locks works.
const MAX_HAND_OVER_ATTEMPTS: u32 = 16;

/// While a master gives its last slot away, all of its locks are in that slot. The pauses let such a move end.
const HAND_OVER_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Runs every script and every command once, to reveal a missing permission or command before a real lock needs it.
pub(super) async fn permissions(examined: Examined<'_>) -> Result<Vec<Assessment>, BackendError> {
    let core = examined.core;
    let mut missing = Vec::new();
    for trial in trial::of_all_kinds().collect::<Vec<_>>() {
        let severity = if trial.is_essential { Problem } else { Warning };
        let keys = examined.lock(trial.kind);
        let names = [new_name(), new_name()];
        let names = [&*names[0], &*names[1]];
        for attempt in trial.attempts(&keys, names, &core.identity.inbox, core.terms()) {
            if let Err(error) = examined.call(&attempt.call).await {
                if error.detail().starts_with("MOVED") {
                    return Ok(vec![(Problem, format!("not all locks can be used: {error}"))]);
                }
                if examined.is_slot_moving(&error) {
                    missing.push(skipped(trial.kind, &error));
                    break;
                }
                missing.push((severity, format!("{} fails: {}", attempt.what, refusal(error)?)));
            }
        }
        examined.remove(&keys).await;
        if missing.iter().any(|(severity, _)| *severity == Problem) {
            return Ok(missing);
        }
    }
    missing.extend(commands(examined).await?);
    if missing.is_empty() {
        missing.push((Good, "every script runs".into()));
    }
    Ok(missing)
}

/// Tries the commands that only some situations need.
async fn commands(examined: Examined<'_>) -> Result<Vec<Assessment>, BackendError> {
    let mut assessments = Vec::new();
    let mut refused = match examined.call(&trial::commands(&examined.lock(VERBS.kind))).await {
        Ok(reply) => trial::refused_commands(&reply),
        Err(error) if examined.is_slot_moving(&error) => {
            assessments.push(skipped("command", &error));
            Vec::new()
        }
        Err(error) => vec![("the test of the commands".into(), refusal(error)?.to_string())],
    };
    if examined.core.topology.is_cluster()
        && let Err(error) = examined.command(&[b"ASKING"]).await
    {
        refused.push(("ASKING".into(), refusal(error)?.to_string()));
    }
    let assessment =
        |(name, error)| (Warning, format!("some calls fail, because {name} does: {error}"));
    assessments.extend(refused.into_iter().map(assessment));
    // `EVAL` needs its own test: if the scripts are already cached, the trials above only use `EVALSHA`.
    // A redirect counts as a success, because Redis checks the command and the user's permissions first.
    let key = examined.lock(VERBS.kind).holds;
    if let Err(error) = examined.command(&[b"EVAL", b"return 1", b"1", &key]).await
        && !matches!(error.code(), "MOVED" | "ASK")
    {
        let text = "all calls fail once the server has forgotten the scripts, because EVAL does";
        assessments.push((Problem, format!("{text}: {}", refusal(error)?)));
    }
    Ok(assessments)
}

/// Hands a lock over to a waiter, and waits for the message that the release sends.
pub(super) async fn hand_over(examined: Examined<'_>) -> Result<Assessment, BackendError> {
    let Examined { core, server } = examined;
    let inbox = [&core.identity.inbox, &b":"[..], new_name().as_bytes()].concat();
    let (sender, mut grants) = mpsc::unbounded_channel();
    let receive = move |event| {
        if let SubscriptionEvent::Message(grant @ Push::Granted { .. }) = event {
            drop(sender.send(grant));
        }
    };
    let mute = core.topology.abilities.why_mute(server);
    let subscription = match mute {
        Some(_) => None,
        None => Some(core.background.subscribe(server, &inbox, receive).await),
    };
    let (keys, handed_over) = release_in_stable_slot(examined, &inbox).await;
    match handed_over {
        Ok(check) if matches!(check.answers[..], [CheckAnswer::Taken { .. }]) => {}
        Ok(_) => return Ok((Problem, "a released lock does not go to its waiter".into())),
        Err(error) if examined.is_slot_moving(&error) => {
            let text = "the master grants no locks, because all slots that were tried are moving";
            return Ok((Problem, format!("{text}: {error}")));
        }
        Err(error) => return Ok((Problem, format!("a hand-over fails: {}", refusal(error)?))),
    }
    if let Some(why) = mute {
        return Ok((Note, format!("waiters poll, because no messages arrive ({})", why.detail())));
    }
    if let Some(Err(failure)) = subscription {
        return Ok((Warning, format!("waiters get no messages: {}", refusal(failure.error)?)));
    }
    // A script sends messages only to subscribers of its own master.
    if core.topology.master_of(&keys.holds) != *server {
        return Ok(unknown("whether messages arrive; the check's lock is on another master"));
    }
    let grant = tokio::time::timeout(core.settings.timeouts.response, grants.recv()).await;
    if !matches!(grant, Ok(Some(_))) {
        let text =
            "the message of a release did not arrive, so waiters get locks up to a second late";
        return Ok((Warning, text.into()));
    }
    subscribers(examined).await
}

/// Runs [`release_to_waiter`], and tries other locks while their slots are moving. Returns the last lock and its result.
async fn release_in_stable_slot(
    examined: Examined<'_>,
    inbox: &[u8],
) -> (Keys, Result<CheckReply, BackendError>) {
    let mut attempts = 1;
    loop {
        let keys = examined.lock(VERBS.kind);
        let result = release_to_waiter(examined, &keys, inbox).await;
        examined.remove(&keys).await;
        let is_moving = result.as_ref().is_err_and(|error| examined.is_slot_moving(error));
        if !is_moving || attempts == MAX_HAND_OVER_ATTEMPTS {
            return (keys, result);
        }
        attempts += 1;
        sleep(HAND_OVER_RETRY_DELAY).await;
    }
}

/// Acquires a lock, queues a waiter and releases the lock. Returns the waiter's state as the script `check` reports it.
async fn release_to_waiter(
    examined: Examined<'_>,
    keys: &Keys,
    inbox: &[u8],
) -> Result<CheckReply, BackendError> {
    let terms = examined.core.terms();
    let held = new_id(inbox);
    let waiting = new_id(inbox);
    let waiter = Acquisition { owner: "another", ..acquisition(&waiting) };
    for each in [acquisition(&held), waiter] {
        examined
            .call(&VERBS.acquire(keys, None, each, Mode::Wait { max_waiters: None }, terms))
            .await?;
    }
    examined.call(&VERBS.release(keys, &held, false, 0, terms)).await?;
    let checked = examined.call(&VERBS.check(keys, None, [(waiter, 0)], terms)).await?;
    examined.call(&VERBS.release(keys, &waiting, false, 0, terms)).await?;
    Ok(CheckReply::decode(&checked)?)
}

/// Checks that `PUBSUB NUMSUB` is allowed, and that the session receives messages from this master.
///
/// Scripts use that command to detect crashed waiters. They ignore a refusal, so running them does not reveal one.
async fn subscribers(examined: Examined<'_>) -> Result<Assessment, BackendError> {
    let Examined { core, server } = examined;
    if let Err(error) = examined.command(&[b"PUBSUB", b"NUMSUB", &core.identity.inbox]).await {
        let text = "a crashed waiter delays the queue by grant_lease, because PUBSUB NUMSUB fails";
        return Ok((Warning, format!("{text}: {}", refusal(error)?)));
    }
    if !core.inboxes.heard_masters().contains(server) {
        return Ok((Warning, "the session receives no messages just now, so waiters poll".into()));
    }
    Ok((Good, "a released lock reaches its waiter by a message".into()))
}

/// Acquires several locks one by one, and renews them in as few calls as the session would.
pub(super) async fn renewals(examined: Examined<'_>) -> Result<Assessment, BackendError> {
    let core = examined.core;
    let locks = examined.locks(VERBS.kind, RENEWAL_SAMPLE_SIZE);
    let id = new_id(&core.identity.inbox);
    let renewed = async {
        for keys in &locks {
            examined
                .call(&VERBS.acquire(keys, None, acquisition(&id), Mode::Try, core.terms()))
                .await?;
        }
        match renew(examined, &locks, &id).await {
            // `CROSSSLOT` has taught the session to batch by hash tag, so the retry uses separate calls.
            Err(error) if error.kind() == BackendErrorKind::CrossSlot => {
                renew(examined, &locks, &id).await
            }
            renewed => renewed,
        }
    };
    let assessment = match renewed.await {
        Ok(count) if count < locks.len() => {
            let why =
                "the address may lead to several servers that don't check the keys of scripts";
            (Problem, format!("only {count} of {} locks were renewed: {why}", locks.len()))
        }
        Ok(_) if core.topology.mixes_keys() => (Good, "one call renews many locks".into()),
        Ok(_) if core.topology.is_cluster() => (Good, "one call renews the locks of a slot".into()),
        Ok(_) => {
            let text = "the address may hide shards, so only the locks of one group share a call";
            (Note, format!("locks are renewed; {text}"))
        }
        Err(error) if examined.is_slot_moving(&error) => skipped("renewal", &error),
        Err(error) => (Problem, format!("renewing several locks fails: {}", refusal(error)?)),
    };
    for keys in &locks {
        drop(examined.call(&VERBS.release(keys, &id, false, 0, core.terms())).await);
        examined.remove(keys).await;
    }
    Ok(assessment)
}

/// Renews the locks, with one call for each set of keys that may share a script. Returns how many were renewed.
async fn renew(examined: Examined<'_>, locks: &[Keys], id: &[u8]) -> Result<usize, BackendError> {
    let mut calls = HashMap::<_, Call>::new();
    let mut renewed = 0;
    for keys in locks {
        let call = VERBS.renew(keys, id, LEASE_MS);
        let others = calls.entry(examined.core.topology.key_class_of(&keys.holds));
        others.and_modify(|others| others.join(&call)).or_insert(call);
    }
    for call in calls.values() {
        let (_, answers) = RenewReply::decode(&examined.call(call).await?)?;
        renewed += answers.iter().filter(|it| matches!(it, RenewReply::Renewed { .. })).count();
    }
    Ok(renewed)
}

/// Reports a trial whose lock happens to be in a moving slot. As a `Problem`, that would keep services from starting.
fn skipped(what: &str, error: &BackendError) -> Assessment {
    (Warning, format!("the {what} check was skipped because its lock's slot is moving: {error}"))
}

pub(super) fn acquisition(id: &[u8]) -> Acquisition<'_> {
    Acquisition { id, owner: "preflight", note: b"", lease_ms: LEASE_MS }
}

pub(super) fn new_id(inbox: &[u8]) -> Vec<u8> {
    acquisition_id(&new_name(), LEASE_MS, Share::Exclusive, inbox)
}

fn new_name() -> String {
    format!("{:016x}", random())
}
