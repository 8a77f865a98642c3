//! The layout of the keys: `<prefix>lh1:<kind>:{<name>}`, or `…:{<group>}=<name>` for a name in a group.
//!
//! `lh1` is the version of this layout. `: = { } %` are escaped in name and group, so distinct (kind, group, name) give
//! distinct keys, and the first `{…}` of a key is always the whole name or group: all keys of one object share a slot.

use std::sync::Arc;

use crate::call::Words;

/// The version of the layout. It stays as long as processes of two releases can share their keys.
pub const LAYOUT: &str = "lh1";

/// The name of one object, before it becomes keys.
#[derive(Debug, Clone, Copy)]
pub struct ObjectName<'a> {
    /// Stands before every key and channel. It has no braces.
    pub prefix: &'a [u8],
    /// The primitive: part of the key, so a mutex and a semaphore of one name are two objects.
    pub kind: &'a str,
    /// Objects of one group share a slot.
    pub group: Option<&'a [u8]>,
    /// Any bytes.
    pub name: &'a [u8],
}

impl ObjectName<'_> {
    /// The first key, with which the others begin.
    pub(crate) fn key(&self) -> Vec<u8> {
        let mut base = self.prefix.to_vec();
        base.extend_from_slice(format!("{LAYOUT}:{}:{{", self.kind).as_bytes());
        match self.group {
            Some(group) => {
                escape(group, &mut base);
                base.extend_from_slice(b"}=");
                escape(self.name, &mut base);
            }
            None => {
                escape(self.name, &mut base);
                base.push(b'}');
            }
        }
        base
    }
}

/// The name of an object, read from its first key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundName {
    /// The kind, as in [`ObjectName::kind`].
    pub kind: String,
    /// The group, as in [`ObjectName::group`].
    pub group: Option<Vec<u8>>,
    /// The name, as in [`ObjectName::name`].
    pub name: Vec<u8>,
}

impl FoundName {
    /// Reads a key. `None` if it is another key of an object, or no key of ours.
    pub fn read(prefix: &[u8], key: &[u8]) -> Option<Self> {
        let key = key.strip_prefix(prefix)?.strip_prefix(LAYOUT.as_bytes())?.strip_prefix(b":")?;
        let (kind, key) = split(key, b':')?;
        let (tag, rest) = split(key.strip_prefix(b"{")?, b'}')?;
        let (group, name) = match rest.strip_prefix(b"=") {
            Some(name) => (Some(unescape(tag)?), name),
            None if rest.is_empty() => (None, tag),
            None => return None,
        };
        let is_first = !name.contains(&b':');
        let kind = String::from_utf8(kind.to_vec()).ok()?;
        is_first.then_some(Self { kind, group, name: unescape(name)? })
    }
}

/// The keys of one object.
#[derive(Debug, Clone)]
pub struct Keys {
    /// The holds.
    pub holds: Arc<[u8]>,
    /// The waiters, in the order of their tickets.
    pub queue: Arc<[u8]>,
    /// For each waiter, its deadline, owner and description.
    pub timeouts: Arc<[u8]>,
    /// The last fencing token.
    pub token: Arc<[u8]>,
    /// Acquisitions that have ended, so that calls that arrive late do no harm.
    pub gone: Arc<[u8]>,
    /// Details of the holds, for locks that several can hold.
    pub notes: Arc<[u8]>,
}

impl Keys {
    /// The keys of an object.
    pub fn new(object: ObjectName<'_>) -> Self {
        let base = object.key();
        let with = |suffix: &str| [&base, suffix.as_bytes()].concat().into();
        Self {
            holds: with(""),
            queue: with(":queue"),
            timeouts: with(":timeout"),
            token: with(":token"),
            gone: with(":gone"),
            notes: with(":notes"),
        }
    }

    /// The keys of a mutex or fair lock, in the order of the scripts' headers.
    pub(crate) fn exclusive(&self) -> Words {
        words([&self.holds, &self.queue, &self.gone, &self.token, &self.timeouts])
    }

    /// All of them, in the order of the scripts' headers.
    pub(crate) fn all(&self) -> Words {
        self.exclusive().with(&*self.notes)
    }

    /// The keys of a semaphore, which has no token, in the order of the scripts' headers.
    pub(crate) fn permits(&self) -> Words {
        words([&self.holds, &self.queue, &self.gone, &self.timeouts, &self.notes])
    }
}

fn words(keys: [&[u8]; 5]) -> Words {
    let mut words = Words::new();
    keys.into_iter().for_each(|key| words.push_bytes(key));
    words
}

/// The keys of one latch.
#[derive(Debug, Clone)]
pub struct LatchKeys {
    /// Generation and count.
    pub latch: Arc<[u8]>,
    /// The ids that have counted down.
    pub ids: Arc<[u8]>,
    /// The sessions that wait.
    pub waiters: Arc<[u8]>,
}

impl LatchKeys {
    /// The keys of a latch.
    pub fn new(object: ObjectName<'_>) -> Self {
        let base = object.key();
        let with = |suffix: &str| [&base, suffix.as_bytes()].concat().into();
        Self { latch: with(""), ids: with(":ids"), waiters: with(":waiters") }
    }

    /// The keys with its state, in the order of the scripts' headers.
    pub(crate) fn state(&self) -> Words {
        Words::from([&*self.latch, &self.ids])
    }

    /// All of them, in the order of the scripts' headers.
    pub(crate) fn all(&self) -> Words {
        self.state().with(&*self.waiters)
    }
}

/// The channel for messages to one session.
pub fn inbox_channel(prefix: &[u8], id: &str) -> Vec<u8> {
    [prefix, format!("{LAYOUT}:inbox:{id}").as_bytes()].concat()
}

fn escape(raw: &[u8], out: &mut Vec<u8>) {
    for &byte in raw {
        match byte {
            b':' | b'=' | b'{' | b'}' | b'%' => {
                out.extend_from_slice(format!("%{byte:02X}").as_bytes())
            }
            plain => out.push(plain),
        }
    }
}

fn unescape(mut escaped: &[u8]) -> Option<Vec<u8>> {
    let mut raw = Vec::new();
    while let Some((before, code)) = split(escaped, b'%') {
        raw.extend_from_slice(before);
        let (code, after) = code.split_at_checked(2)?;
        raw.push(u8::from_str_radix(str::from_utf8(code).ok()?, 16).ok()?);
        escaped = after;
    }
    raw.extend_from_slice(escaped);
    Some(raw)
}

fn split(text: &[u8], at: u8) -> Option<(&[u8], &[u8])> {
    let place = text.iter().position(|&byte| byte == at)?;
    Some((&text[..place], &text[place + 1..]))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn keys(group: Option<&[u8]>, name: &[u8]) -> Keys {
        Keys::new(ObjectName { prefix: b"app:", kind: "mutex", group, name })
    }

    fn hash_tag(key: &[u8]) -> &[u8] {
        let open = key.iter().position(|&b| b == b'{').expect("a tag opens");
        let close = key[open..].iter().position(|&b| b == b'}').expect("a tag closes") + open;
        &key[open + 1..close]
    }

    #[test]
    fn keys_match_the_guide() {
        assert_eq!(&*keys(None, b"orders").queue, b"app:lh1:mutex:{orders}:queue");
        assert_eq!(&*keys(Some(b"shop"), b"orders").token, b"app:lh1:mutex:{shop}=orders:token");
    }

    #[test]
    fn latch_keys_share_a_hash_tag() {
        let object = ObjectName { prefix: b"app:", kind: "latch", group: None, name: b"{x}:y" };
        let keys = LatchKeys::new(object);
        assert_eq!(&*keys.waiters, b"app:lh1:latch:{%7Bx%7D%3Ay}:waiters");
        assert!(keys.all().iter().all(|key| hash_tag(key) == hash_tag(&keys.latch)));
    }

    #[test]
    fn first_key_contains_the_name() {
        for (group, name) in [
            (None, &b"orders"[..]),
            (None, b"a:{b}=%\xff"),
            (Some(&b"shop"[..]), b"x:y"),
            (Some(b"a}=b"), b"{c}"),
        ] {
            let keys = keys(group, name);
            let found = FoundName {
                kind: "mutex".into(),
                group: group.map(<[u8]>::to_vec),
                name: name.to_vec(),
            };
            assert_eq!(FoundName::read(b"app:", &keys.holds), Some(found));
            for other in keys.all().iter().skip(1) {
                assert_eq!(FoundName::read(b"app:", other), None, "{other:?}");
            }
            assert_eq!(FoundName::read(b"", &keys.holds), None, "another prefix");
        }
        for foreign in ["app:lh1:inbox:7", "app:lh2:mutex:{a}", "app:lh1:mutex:{a%4}", "app:"] {
            assert_eq!(FoundName::read(b"app:", foreign.as_bytes()), None, "{foreign}");
        }
    }

    #[test]
    fn similar_names_have_different_keys() {
        let alike: [(Option<&[u8]>, &[u8]); 8] = [
            (None, b"a"),
            (None, b"a:queue"),
            (None, b"a}:queue"),
            (None, b"a%3Aqueue"),
            (None, b"a=b"),
            (Some(b"a"), b"b"),
            (Some(b"a}=b"), b""),
            (None, b"{a}"),
        ];
        let all: Vec<_> = alike.iter().map(|(group, name)| keys(*group, name).all()).collect();
        let distinct: BTreeSet<_> = all.iter().flat_map(Words::iter).collect();
        assert_eq!(distinct.len(), alike.len() * 6);
    }

    #[test]
    fn object_keys_share_a_hash_tag() {
        for name in [&b"{}"[..], b"}{", b"}", b"\0\xff", "ключ{x}".as_bytes()] {
            let tags: Vec<_> =
                keys(None, name).all().iter().map(|key| hash_tag(key).to_vec()).collect();
            assert!(tags.iter().all(|tag| *tag == tags[0] && !tag.is_empty()), "{name:?}");
        }
        assert_eq!(hash_tag(&keys(Some(b"g"), b"a").holds), hash_tag(&keys(Some(b"g"), b"b").gone));
    }
}
