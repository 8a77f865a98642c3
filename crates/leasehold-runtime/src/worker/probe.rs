//! The probe: a script that changes nothing, and shows what a server can do before any lock depends on it.

use futures_util::future::{join, join_all};
use leasehold_lua::trial::{self, Probed};
use leasehold_lua::{Call, Keys, ObjectName, Reply};

use crate::backend::{Address, Failure};
use crate::error::BackendErrorKind;
use crate::handle::Core;
use crate::random::random;

/// One address may stand for several shards that behave differently, so the probe runs in this many slots there.
const SLOTS: u16 = 8;

/// Has scripts send `message` to a channel, as they would send a grant. Returns how many have sent it.
///
/// A server that refuses scripts for now, or for these keys, shows nothing about itself. That is no failure.
///
/// # Errors
/// If locks cannot work on this server, or if scripts cannot send the message.
pub(super) async fn probe(
    core: &Core,
    server: &Address,
    channel: &[u8],
    message: &str,
) -> Result<usize, Failure> {
    let calls = calls(core, server, channel, message);
    let probing = join_all(calls.iter().map(|call| core.background.call_at(server, call)));
    let (replies, ()) = join(probing, try_several_slots(core, server, &calls)).await;
    let mut sent = 0;
    let mut mute = None;
    for reply in replies {
        match reply.map(|reply| Probed::decode(&reply)) {
            Ok(Some(Probed { old, .. })) if is_missing(&old) => return Err(too_old()),
            Ok(Some(Probed { unsent, .. })) if unsent.is_empty() => sent += 1,
            Ok(Some(Probed { unsent, .. })) => mute = Some(unsent),
            Err(failure) if failure.error.kind() == BackendErrorKind::Unsupported => {
                return Err(Box::pin(without_scripts(core, server, &failure)).await);
            }
            Ok(None) | Err(_) => {}
        }
    }
    mute.map_or(Ok(sent), |why| Err(Failure::mute(&format!("scripts send no messages: {why}"))))
}

/// A probe that publishes nothing, routed to `server`, which may stand for a master that is not known yet. `None` if
/// `server` is no longer a master.
///
/// The key varies, so that one bad shard behind a proxy does not look like an outage of all shards.
pub(super) fn empty_probe(core: &Core, server: &Address) -> Option<Call> {
    single_probe(core, server, b"", "")
}

/// Has one script publish a message. Returns whether it has.
pub(super) async fn publish_by_script(
    core: &Core,
    server: &Address,
    channel: &[u8],
    message: &str,
) -> bool {
    let Some(call) = single_probe(core, server, channel, message) else { return false };
    let reply = core.background.call_at(server, &call).await;
    reply.is_ok_and(|reply| Probed::decode(&reply).is_some_and(|it| it.unsent.is_empty()))
}

fn single_probe(core: &Core, server: &Address, channel: &[u8], message: &str) -> Option<Call> {
    let first = u32::from(random().to_le_bytes()[0]);
    let mut candidates = core.topology.spread(server, 1, |number| keys_of(core, first + number));
    candidates.push(keys_of(core, first));
    let keys = candidates.iter().find(|keys| core.topology.master_of(&keys.holds) == *server)?;
    Some(trial::probe(keys, channel, message))
}

fn calls(core: &Core, server: &Address, channel: &[u8], message: &str) -> Vec<Call> {
    let count = if core.topology.masters().len() == 1 { SLOTS } else { 1 };
    let all = core.topology.spread(server, count, |number| keys_of(core, number));
    all.iter().map(|keys| trial::probe(keys, channel, message)).collect()
}

fn keys_of(core: &Core, number: u32) -> Keys {
    let prefix = &core.settings.prefix;
    let name = format!("probe-{number}");
    Keys::new(ObjectName { prefix, kind: "mutex", group: None, name: name.as_bytes() })
}

/// Sends a script with keys of several slots. If the server refuses it, the router learns from that.
async fn try_several_slots(core: &Core, server: &Address, calls: &[Call]) {
    if let [first, .., last] = calls
        && core.topology.mixes_keys()
    {
        let mut call = Call { args: [&b""[..], b""].into(), ..first.clone() };
        call.keys.append(&last.keys);
        drop(core.background.call_at(server, &call).await);
    }
}

/// The error for a server that refuses all scripts. The server may be a sentinel, which gets its own advice.
async fn without_scripts(core: &Core, server: &Address, refusal: &Failure) -> Failure {
    match core.background.command(server, &[b"ROLE"]).await {
        Ok(Reply::List(role)) if role.first() == Some(&Reply::Bytes(b"sentinel".into())) => {
            Failure::unsupported(
                "the address is a sentinel: use Session::sentinel_builder, or --sentinel in the command",
            )
        }
        Ok(_) | Err(_) => {
            Failure::unsupported(&format!("locks need Lua scripts ({})", refusal.error.detail()))
        }
    }
}

fn is_missing(error: &str) -> bool {
    Failure::caught_by_script(error).error.kind() == BackendErrorKind::Unsupported
}

fn too_old() -> Failure {
    Failure::unsupported("its scripts cannot call ZMSCORE: locks need Redis 6.2 or newer")
}
