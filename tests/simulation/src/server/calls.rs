//! Reads the calls in the bytes that a server receives.

use leasehold_testing::ConnectionId;
use tokio::time::Instant;

/// An acquire or a release that a server is about to run.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    pub(crate) process: &'a str,
    pub(crate) connection: ConnectionId,
    /// When the process wrote it to its connection.
    pub(crate) sent: Instant,
    pub(crate) id: &'a str,
    /// `None` for a release.
    pub(crate) acquire: Option<Acquire<'a>>,
}

/// The other arguments of an acquire.
#[derive(Debug)]
pub(crate) struct Acquire<'a> {
    /// The main key of its lock.
    pub(crate) key: &'a str,
    /// `wait`, `try`, or the length of the longest queue to join.
    pub(crate) mode: &'a str,
    pub(crate) note: &'a str,
}

/// The number of calls in a packet: one for each acquisition that a command names, and at least one for each command.
/// `TIME` counts as none, because it takes Redis under a fiftieth of the time of a script.
pub(super) fn count(bytes: &[u8]) -> usize {
    let costly = commands(bytes).filter(|words| words[..] != [b"TIME"]);
    costly.map(|words| words.iter().filter(|word| is_id(word)).count().max(1)).sum()
}

/// The acquires and releases in a packet, in the order in which they run.
pub(super) fn read<'a>(
    process: &'a str,
    connection: ConnectionId,
    sent: Instant,
    bytes: &'a [u8],
) -> Vec<Call<'a>> {
    let calls = commands(bytes).filter_map(|words| members(&words)).flatten();
    calls.map(|(id, acquire)| Call { process, connection, sent, id, acquire }).collect()
}

/// The members of a group, or `None` for any other command. Only a group has four arguments before its first id: the
/// terms, the sizes, and two options. `lib/group.lua` describes the rest.
fn members<'a>(command: &[&'a [u8]]) -> Option<Vec<(&'a str, Option<Acquire<'a>>)>> {
    let [b"EVAL" | b"EVALSHA", _, keys, rest @ ..] = command else { return None };
    let (keys, arguments) = rest.split_at_checked(text(keys).parse().ok()?)?;
    let first = arguments.iter().position(|word| is_id(word)).filter(|at| *at >= 4)?;
    let (sizes, mode, own) = (arguments[1], text(arguments[3]), &arguments[first..]);
    let key_of_each = keys.iter().zip(sizes).flat_map(|(key, size)| (b'0'..*size).map(|_| *key));
    let count = key_of_each.clone().count();
    let member = |(at, key): (usize, &'a [u8])| {
        let acquire = own.get(2 * count + at).map(|note| (text(key), text(note)));
        (text(own[at]), acquire.map(|(key, note)| Acquire { key, mode, note }))
    };
    (own.len() >= count).then(|| key_of_each.enumerate().map(member).collect())
}

/// The words of each command. Clients write only whole commands.
fn commands(mut bytes: &[u8]) -> impl Iterator<Item = Vec<&[u8]>> {
    std::iter::from_fn(move || {
        let count = length(&mut bytes)?;
        let word = |_| {
            let length = length(&mut bytes)?;
            let (word, rest) = bytes.split_at_checked(length)?;
            bytes = rest.strip_prefix(b"\r\n")?;
            Some(word)
        };
        (0..count).map(word).collect()
    })
}

/// Takes a line such as `*3` or `$12`, and returns its number.
fn length(bytes: &mut &[u8]) -> Option<usize> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let (line, rest) = bytes.split_at(end + 1);
    *bytes = rest;
    text(line.get(1..)?).trim_end().parse().ok()
}

/// The id of an acquisition has the form `uuid|lease_ms|share|inbox`.
fn is_id(word: &[u8]) -> bool {
    word.get(32) == Some(&b'|') && word[..32].iter().all(u8::is_ascii_hexdigit)
}

fn text(word: &[u8]) -> &str {
    std::str::from_utf8(word).unwrap_or_default()
}
