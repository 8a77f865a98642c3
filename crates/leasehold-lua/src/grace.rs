//! The grace of a new master: it grants nothing until former holders have reclaimed their locks (I30).

use crate::call::{Call, Reply, Words};
use crate::fields::{DecodeError, Fields};
use crate::keys::LAYOUT;
use crate::multi::Element;
use crate::script::{Script, script};
use crate::terms::Terms;

static GREET: Script = script!("grace/greet");
static RECLAIM: Script = script!("grace/reclaim");

pub(crate) static SCRIPTS: &[&Script] = &[&GREET, &RECLAIM];

/// How long a young, empty server waits for a former session. Any longer grace follows a restart or a failover.
pub const ROLL_CALL_MS: u64 = 400;

/// A key for the marker. A node of a cluster uses the lowest number whose slot it has, and any other server 0.
pub fn marker(prefix: &[u8], number: u32) -> Vec<u8> {
    [prefix, format!("{LAYOUT}:grace:{{{number}}}").as_bytes()].concat()
}

/// A key that exists for a few seconds after a session has found that the address leads to several masters.
pub fn several_masters_warning(prefix: &[u8]) -> Vec<u8> {
    [prefix, format!("{LAYOUT}:grace:several-masters").as_bytes()].concat()
}

/// What a session asks of the grace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Wish {
    /// It only wants to know how long the grace lasts.
    #[default]
    Nothing,
    /// It has more holds to reclaim.
    More,
    /// The incarnation that it has seen is known to have lost nothing, so it needs no grace.
    Waive,
    /// It has held its calls back for as long as it may.
    End,
}

/// What a session tells a master.
#[derive(Debug, Clone, Default)]
pub struct Greeting {
    /// The id that this address has last shown. Empty at first.
    pub seen: Vec<u8>,
    /// The epoch of that incarnation.
    pub seen_epoch: u64,
    /// The epoch of the last incarnation that has confirmed the session's holds, or 0.
    pub anchor: u64,
    /// `seen` came over the same connection.
    pub is_repeat: bool,
    /// What it asks for.
    pub wish: Wish,
    /// After [`NeedsWitness`]: a witness that the server knows, and the one that its marker had.
    pub witnesses: [Vec<u8>; 2],
}

impl Greeting {
    /// Asks which incarnation a master is, and how long its grace lasts. [`Greeted`] reads the reply.
    pub fn call(&self, marker: &[u8]) -> Call {
        let wish = match self.wish {
            Wish::Nothing => "",
            Wish::More => "more",
            Wish::Waive => "waive",
            Wish::End => "end",
        };
        let numbers = [self.seen_epoch, self.anchor, self.is_repeat.into()];
        let args = Words::from([&*self.seen]).with_all(numbers).with(wish);
        let args = args.with_all(self.witnesses.iter().map(Vec::as_slice));
        Call { script: &GREET, keys: [marker].into(), args }
    }
}

/// What a master says about itself. Times are those of its clock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Greeted {
    /// Names the incarnation. With `INFO`, it is `run_id`, a space and `master_replid2`.
    pub id: Vec<u8>,
    /// It is the incarnation that the caller has seen, even if it has another id by now.
    pub is_seen: bool,
    /// Orders the incarnations that follow each other. It is the same for all users.
    pub epoch: u64,
    /// The epoch of the latest earlier incarnation that is known to have granted locks, or 0.
    pub parent: u64,
    /// When the script ran.
    pub now_ms: u64,
    /// When the grace ends, or has ended.
    pub ends_ms: u64,
    /// 0 if it has ended.
    pub left_ms: u64,
}

/// The reply to a user who may not run `INFO`, and has offered no witness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NeedsWitness {
    /// The witness in the marker. May be empty.
    pub stored: Vec<u8>,
    /// The witness that the server may still know. May be empty.
    pub candidate: Vec<u8>,
}

impl Greeted {
    /// Reads the reply to a [`Greeting`].
    ///
    /// # Errors
    /// [`DecodeError`] on anything else.
    pub fn decode(reply: &Reply) -> Result<Result<Self, NeedsWitness>, DecodeError> {
        let mut fields = Fields::of(reply, "greeting")?;
        if !fields.flag()? {
            let stored = fields.bytes()?.to_vec();
            return Ok(Err(NeedsWitness { stored, candidate: fields.bytes()?.to_vec() }));
        }
        Ok(Ok(Self {
            id: fields.bytes()?.to_vec(),
            is_seen: fields.flag()?,
            epoch: fields.number()?,
            parent: fields.number()?,
            now_ms: fields.number()?,
            ends_ms: fields.number()?,
            left_ms: fields.number()?,
        }))
    }
}

/// A hold to reclaim.
#[derive(Debug, Clone, Copy)]
pub struct Claim<'a> {
    /// Its lock and its acquisition, whose `lease_ms` is the time that it has left.
    pub element: Element<'a>,
    /// Its fencing token, or 0.
    pub token: u64,
    /// Its permits.
    pub weight: u32,
    /// When it began, by the clock of the former master.
    pub since_ms: u64,
    /// It has replaced the earlier holds of its owner.
    pub is_adopted: bool,
}

/// Puts holds back until `ends_ms`. With 0, it only looks for them. [`read_reclaimed`] reads the reply.
pub fn reclaim<'a>(
    claims: impl IntoIterator<Item = Claim<'a>>,
    ends_ms: u64,
    terms: Terms,
) -> Call {
    let (mut keys, mut args) = (Words::new(), Words::new().with(terms).with(ends_ms));
    for Claim { element, token, weight, since_ms, is_adopted } in claims {
        element.add_to(&mut keys, &mut args);
        args = args.with_all([token, weight.into(), since_ms, is_adopted.into()]);
    }
    Call { script: &RECLAIM, keys, args }
}

/// Returns the server's time if [`reclaim`] has put a hold back, or else 0, and a reply like that of a renewal.
///
/// # Errors
/// [`DecodeError`] on anything else.
pub fn read_reclaimed(reply: &Reply) -> Result<(u64, &Reply), DecodeError> {
    let mut fields = Fields::of(reply, "reclaim")?;
    Ok((fields.number()?, fields.rest().first().ok_or_else(|| fields.unknown_code())?))
}

/// What a script may do to holds, which decides when a new master gets its calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It only shows the state, so even a replica gets it.
    Reads,
    /// It runs before all other scripts that write.
    Reclaims,
    /// It grants nothing, so it only waits for the reclaims of its own session.
    Writes,
    /// It serves the queue, but not in the form of [`without_grants`].
    Serves,
    /// It waits until the grace is over.
    Grants,
}

impl Effect {
    /// The effect of a script.
    pub fn of(script: &Script) -> Self {
        match script.name().split_once('/').unwrap_or_default() {
            ("operator", _)
            | ("job", "look")
            | ("mutex", "inspect" | "queue")
            | ("queue", "list" | "status")
            | ("rwlock", "inspect")
            | ("trial", "probe") => Self::Reads,
            ("grace", _) => Self::Reclaims,
            ("job" | "latch" | "quarantine" | "queue" | "repair" | "trial", _)
            | (_, "inspect" | "renew") => Self::Writes,
            (_, "check" | "release") => Self::Serves,
            _ => Self::Grants,
        }
    }
}

/// The form of a check or a release for a master in its grace. It keeps the queue, but doesn't serve it.
///
/// A release also leaves a tombstone, in case a reclaim is still on its way (I9). That rules out its fast paths.
pub fn without_grants(call: &Call) -> Call {
    const LATE: usize = 2;
    let is_release = call.script.name().ends_with("/release");
    let mut args = Words::new().with(&*[call.args.get(0), b"?"].concat());
    for (at, word) in call.args.iter().enumerate().skip(1) {
        args.push(if is_release && at == LATE { b"1" } else { word });
    }
    Call { script: call.script, keys: call.keys.clone(), args }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_that_can_grant_is_changed_or_waits() {
        for script in crate::scripts() {
            let can_grant = script.source().contains(".. WAS_GRANTED");
            let is_guarded = matches!(Effect::of(script), Effect::Serves | Effect::Grants);
            assert!(is_guarded || !can_grant, "{script:?}");
        }
    }
}
