//! Replies, and how RESP2 and RESP3 write them.

use std::borrow::Cow;
use std::io::Write;

/// The reply to a command.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Reply {
    Nil,
    Int(i64),
    Double(f64),
    Bulk(Vec<u8>),
    Status(Cow<'static, str>),
    Error(String),
    List(Vec<Reply>),
    /// A list of pairs in RESP3, a flat list in RESP2 and in scripts.
    Scored(Vec<(Reply, Reply)>),
    /// A map in RESP3, a flat list in RESP2 and in scripts.
    Map(Vec<(Reply, Reply)>),
    /// Something that is no answer to a command, such as a message.
    Push(Vec<Reply>),
}

/// The version of the protocol that a client has chosen with `HELLO`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

impl Reply {
    pub(crate) const OK: Self = Self::Status(Cow::Borrowed("OK"));

    pub(crate) fn bulk(text: impl Into<Vec<u8>>) -> Self {
        Self::Bulk(text.into())
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Int(i64::try_from(count).expect("a count fits"))
    }

    pub(crate) fn write_to(&self, out: &mut Vec<u8>, protocol: Protocol) {
        let resp3 = protocol == Protocol::Resp3;
        match self {
            Self::Nil if resp3 => out.extend_from_slice(b"_\r\n"),
            Self::Nil => out.extend_from_slice(b"$-1\r\n"),
            Self::Int(number) => head(out, ':', number),
            Self::Double(number) if resp3 => head(out, ',', number),
            Self::Double(number) => write_bulk(out, number.to_string().as_bytes()),
            Self::Bulk(bytes) => write_bulk(out, bytes),
            Self::Status(text) => head(out, '+', text),
            Self::Error(text) => head(out, '-', text.replace(['\r', '\n'], " ")),
            Self::List(items) => write_all('*', items, out, protocol),
            Self::Push(items) => write_all(if resp3 { '>' } else { '*' }, items, out, protocol),
            Self::Map(pairs) if resp3 => {
                head(out, '%', pairs.len());
                write_pairs(pairs, out, protocol);
            }
            Self::Scored(pairs) if resp3 => {
                head(out, '*', pairs.len());
                for pair in pairs.chunks(1) {
                    head(out, '*', 2);
                    write_pairs(pair, out, protocol);
                }
            }
            Self::Map(pairs) | Self::Scored(pairs) => {
                head(out, '*', pairs.len() * 2);
                write_pairs(pairs, out, protocol);
            }
        }
    }
}

fn head(out: &mut Vec<u8>, sign: char, value: impl std::fmt::Display) {
    write!(out, "{sign}{value}\r\n").expect("a vector takes everything");
}

fn write_bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    head(out, '$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn write_all(sign: char, items: &[Reply], out: &mut Vec<u8>, protocol: Protocol) {
    head(out, sign, items.len());
    for item in items {
        item.write_to(out, protocol);
    }
}

fn write_pairs(pairs: &[(Reply, Reply)], out: &mut Vec<u8>, protocol: Protocol) {
    for (key, value) in pairs {
        key.write_to(out, protocol);
        value.write_to(out, protocol);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(reply: &Reply, protocol: Protocol) -> String {
        let mut out = Vec::new();
        reply.write_to(&mut out, protocol);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn maps_are_flat_lists_in_resp2() {
        let map = Reply::Map(vec![(Reply::bulk("a"), Reply::Nil)]);
        assert_eq!(encoded(&map, Protocol::Resp2), "*2\r\n$1\r\na\r\n$-1\r\n");
        assert_eq!(encoded(&map, Protocol::Resp3), "%1\r\n$1\r\na\r\n_\r\n");
    }

    #[test]
    fn scores_are_pairs_in_resp3() {
        let scored = Reply::Scored(vec![(Reply::bulk("a"), Reply::Double(1.5))]);
        assert_eq!(encoded(&scored, Protocol::Resp2), "*2\r\n$1\r\na\r\n$3\r\n1.5\r\n");
        assert_eq!(encoded(&scored, Protocol::Resp3), "*1\r\n*2\r\n$1\r\na\r\n,1.5\r\n");
    }

    #[test]
    fn errors_stay_on_one_line() {
        assert_eq!(encoded(&Reply::Error("ERR a\nb".into()), Protocol::Resp3), "-ERR a b\r\n");
    }
}
