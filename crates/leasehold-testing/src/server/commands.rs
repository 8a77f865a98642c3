//! The commands that concern scripts, connections or the server itself, and not its data.

use super::{Output, Server};
use crate::ConnectionId;
use crate::commands::{Command, integer};
use crate::reply::{Protocol, Reply};

/// The version that the server says it has.
const VERSION: &str = "7.0.15";

impl Server {
    /// Runs a command. Returns its reply, unless the command has sent it already.
    pub(super) fn execute(&mut self, connection: ConnectionId, words: &[&[u8]]) -> Option<Reply> {
        let (name, arguments) = words.split_first()?;
        if let Some(bytes) = &self.script_reply
            && name.to_ascii_uppercase().starts_with(b"EVAL")
        {
            self.outputs.push_back(Output { connection, bytes: bytes.clone() });
            return None;
        }
        if self.database.lock().forbids(name) {
            let name = String::from_utf8_lossy(name).to_lowercase();
            let error = format!("NOPERM this user has no permissions to run the '{name}' command");
            return Some(Reply::Error(error));
        }
        if let Some(command) = Command::find(name) {
            if !command.takes(arguments.len()) {
                return Some(wrong_number(name));
            }
            return Some(command.run(&mut self.database.lock(), arguments));
        }
        Some(match (&*name.to_ascii_uppercase(), arguments) {
            (b"EVALSHA", [digest, rest @ ..]) => self.evaluate(digest, rest),
            (b"EVAL", [source, rest @ ..]) => match self.scripts.load(source) {
                Ok(digest) => self.evaluate(&digest, rest),
                Err(error) => Reply::Error(error),
            },
            (b"SCRIPT", [subcommand, rest @ ..]) => self.script(subcommand, rest),
            (b"SUBSCRIBE", [_, ..]) => return self.subscribe(connection, arguments),
            (b"UNSUBSCRIBE", channels) => return self.unsubscribe(connection, channels),
            (b"HELLO", _) => self.hello(connection, arguments),
            (b"CLIENT", [subcommand, ..]) if subcommand.eq_ignore_ascii_case(b"ID") => {
                Reply::Int(connection.0.cast_signed())
            }
            (b"PING", [text]) => Reply::bulk(*text),
            (b"PING", []) => Reply::Status("PONG".into()),
            (b"CLIENT", [_, ..]) | (b"SELECT", [b"0"]) => Reply::OK,
            (b"SELECT", [_]) => Reply::Error("ERR DB index is out of range".into()),
            (b"WAIT", [_, _]) => Reply::Int(0),
            (b"ROLE", []) => {
                Reply::List(vec![Reply::bulk("master"), Reply::Int(0), Reply::List(vec![])])
            }
            (
                b"EVALSHA" | b"EVAL" | b"SCRIPT" | b"SUBSCRIBE" | b"CLIENT" | b"PING" | b"SELECT"
                | b"WAIT" | b"ROLE",
                _,
            ) => wrong_number(name),
            _ => unknown(name, arguments),
        })
    }

    /// `numkeys key… argument…`
    fn evaluate(&self, digest: &[u8], rest: &[&[u8]]) -> Reply {
        let Some((count, words)) = rest.split_first() else { return wrong_number(b"eval") };
        let count = match integer(count).map(usize::try_from) {
            Ok(Ok(count)) => count,
            Ok(Err(_)) => return Reply::Error("ERR Number of keys can't be negative".into()),
            Err(error) => return Reply::Error(error.to_string()),
        };
        match words.split_at_checked(count) {
            Some((keys, arguments)) => self.scripts.run(digest, keys, arguments),
            None => Reply::Error("ERR Number of keys can't be greater than number of args".into()),
        }
    }

    fn script(&mut self, subcommand: &[u8], rest: &[&[u8]]) -> Reply {
        match (&*subcommand.to_ascii_uppercase(), rest) {
            (b"LOAD", [source]) => self.scripts.load(source).map_or_else(Reply::Error, Reply::bulk),
            (b"EXISTS", digests) => {
                let loaded = digests.iter().map(|digest| self.scripts.is_loaded(digest));
                Reply::List(loaded.map(|loaded| Reply::Int(loaded.into())).collect())
            }
            (b"FLUSH", _) => {
                self.scripts.forget_all();
                Reply::OK
            }
            _ => unknown(b"SCRIPT", &[subcommand]),
        }
    }

    /// Replies once for each channel.
    fn subscribe(&mut self, connection: ConnectionId, channels: &[&[u8]]) -> Option<Reply> {
        for channel in channels {
            self.database.lock().channels.subscribe(connection, channel);
            self.report_subscriptions(connection, "subscribe", Reply::bulk(*channel));
        }
        None
    }

    /// Without a channel: from all.
    fn unsubscribe(&mut self, connection: ConnectionId, channels: &[&[u8]]) -> Option<Reply> {
        let all = self.database.lock().channels.of(connection);
        let all: Vec<&[u8]> = all.iter().map(Vec::as_slice).collect();
        let channels = if channels.is_empty() { &all } else { channels };
        if channels.is_empty() {
            self.report_subscriptions(connection, "unsubscribe", Reply::Nil);
        }
        for channel in channels {
            self.database.lock().channels.unsubscribe(connection, channel);
            self.report_subscriptions(connection, "unsubscribe", Reply::bulk(*channel));
        }
        None
    }

    fn report_subscriptions(&mut self, connection: ConnectionId, done: &str, channel: Reply) {
        let subscribed = self.database.lock().channels.of(connection).len();
        let report = vec![Reply::bulk(done), channel, Reply::count(subscribed)];
        self.send(connection, &Reply::Push(report));
    }

    /// Chooses the protocol. Names and passwords are accepted and ignored.
    fn hello(&mut self, connection: ConnectionId, arguments: &[&[u8]]) -> Reply {
        let Some(open) = self.connections.get_mut(&connection) else { return Reply::Nil };
        match arguments {
            [] => {}
            [b"2", ..] => open.protocol = Protocol::Resp2,
            [b"3", ..] => open.protocol = Protocol::Resp3,
            _ => return Reply::Error("NOPROTO unsupported protocol version".into()),
        }
        let protocol = if open.protocol == Protocol::Resp3 { 3 } else { 2 };
        let role = if self.database.lock().is_read_only { "replica" } else { "master" };
        let facts = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(VERSION)),
            ("proto", Reply::Int(protocol)),
            ("id", Reply::Int(connection.0.cast_signed())),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk(role)),
            ("modules", Reply::List(vec![])),
        ];
        Reply::Map(facts.map(|(name, fact)| (Reply::bulk(name), fact)).into())
    }
}

fn wrong_number(name: &[u8]) -> Reply {
    let name = String::from_utf8_lossy(name).to_lowercase();
    Reply::Error(format!("ERR wrong number of arguments for '{name}' command"))
}

fn unknown(name: &[u8], arguments: &[&[u8]]) -> Reply {
    let quoted = arguments.iter().map(|text| format!("'{}' ", String::from_utf8_lossy(text)));
    let (name, arguments) = (String::from_utf8_lossy(name), quoted.collect::<String>());
    Reply::Error(format!("ERR unknown command '{name}', with args beginning with: {arguments}"))
}
