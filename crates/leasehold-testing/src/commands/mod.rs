//! The commands that clients and scripts share: a table, and one file for each type of data.

mod arguments;
mod channels;
mod hashes;
mod info;
mod keys;
mod sorted_sets;
mod strings;

use crate::database::Database;
use crate::error::Error;
use crate::reply::Reply;

pub(crate) use arguments::integer;

/// The arguments after the name of a command.
type Arguments<'a> = &'a [&'a [u8]];
type Outcome = Result<Reply, Error>;
type Run = fn(&mut Database, Arguments<'_>) -> Outcome;

/// A command that works on the database.
pub(crate) struct Command {
    name: &'static str,
    /// How many arguments the command takes, at least and at most.
    takes: (usize, usize),
    run: Run,
    writes: bool,
    needs_memory: bool,
}

const ANY: usize = usize::MAX;

/// Sorted by name.
static COMMANDS: &[Command] = &[
    write("DEL", (1, ANY), keys::del),
    command("EXISTS", (1, ANY), keys::exists),
    write("FLUSHALL", (0, 1), keys::flushall),
    command("GET", (1, 1), strings::get),
    write("HDEL", (2, ANY), hashes::hdel),
    command("HEXISTS", (2, 2), hashes::hexists),
    command("HGET", (2, 2), hashes::hget),
    command("HGETALL", (1, 1), hashes::hgetall),
    command("HLEN", (1, 1), hashes::hlen),
    command("HMGET", (2, ANY), hashes::hmget),
    command("HSCAN", (2, 4), hashes::hscan),
    add("HSET", (3, ANY), hashes::hset),
    command("INFO", (0, ANY), info::info),
    write("PERSIST", (1, 1), keys::persist),
    write("PEXPIRE", (2, 2), keys::pexpire),
    write("PEXPIREAT", (2, 2), keys::pexpireat),
    command("PTTL", (1, 1), keys::pttl),
    command("PUBLISH", (2, 2), channels::publish),
    command("PUBSUB", (1, ANY), channels::pubsub),
    add("SET", (2, ANY), strings::set),
    command("TIME", (0, 0), keys::time),
    add("ZADD", (3, ANY), sorted_sets::zadd),
    command("ZCARD", (1, 1), sorted_sets::zcard),
    command("ZCOUNT", (3, 3), sorted_sets::zcount),
    command("ZMSCORE", (2, ANY), sorted_sets::zmscore),
    command("ZRANDMEMBER", (1, 3), sorted_sets::zrandmember),
    command("ZRANGE", (3, ANY), sorted_sets::zrange),
    command("ZRANGEBYSCORE", (3, ANY), sorted_sets::zrangebyscore),
    command("ZRANK", (2, 2), sorted_sets::zrank),
    write("ZREM", (2, ANY), sorted_sets::zrem),
    write("ZREMRANGEBYRANK", (3, 3), sorted_sets::zremrangebyrank),
    command("ZSCORE", (2, 2), sorted_sets::zscore),
];

const fn command(name: &'static str, takes: (usize, usize), run: Run) -> Command {
    Command { name, takes, run, writes: false, needs_memory: false }
}

/// A command that a replica refuses, even if it would change nothing.
const fn write(name: &'static str, takes: (usize, usize), run: Run) -> Command {
    Command { writes: true, ..command(name, takes, run) }
}

/// A write that a full server refuses too.
const fn add(name: &'static str, takes: (usize, usize), run: Run) -> Command {
    Command { needs_memory: true, ..write(name, takes, run) }
}

impl Command {
    /// The command with this name, in upper or lower case.
    pub(crate) fn find(name: &[u8]) -> Option<&'static Self> {
        let upper = name.iter().map(u8::to_ascii_uppercase);
        let found = COMMANDS.binary_search_by(|command| command.name.bytes().cmp(upper.clone()));
        found.ok().map(|place| &COMMANDS[place])
    }

    pub(crate) fn takes(&self, arguments: usize) -> bool {
        (self.takes.0..=self.takes.1).contains(&arguments)
    }

    pub(crate) fn run(&self, database: &mut Database, arguments: Arguments<'_>) -> Reply {
        if self.writes && database.is_read_only {
            return Reply::Error("READONLY You can't write against a read only replica.".into());
        }
        if self.needs_memory && database.is_full && !database.has_written {
            return Reply::Error("OOM command not allowed when used memory > 'maxmemory'.".into());
        }
        database.has_written |= self.writes;
        (self.run)(database, arguments).unwrap_or_else(|error| Reply::Error(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_sorted_by_name() {
        assert!(COMMANDS.is_sorted_by_key(|command| command.name));
    }

    #[test]
    fn names_are_found_in_any_case() {
        assert_eq!(Command::find(b"zCard").unwrap().name, "ZCARD");
        assert!(Command::find(b"ZCARDS").is_none());
    }
}
