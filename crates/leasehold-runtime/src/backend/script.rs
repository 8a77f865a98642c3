//! Sends script calls over a connection as `EVALSHA`, falls back to `EVAL` after a `NOSCRIPT`, and converts the
//! replies.

use leasehold_lua::{Call, Reply, Words};
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{Cmd, RedisResult, Value};

use super::failure::Failure;

/// Runs a script. Takes one round trip, or two if the server has forgotten the script.
///
/// `asking`: send `ASKING` first, because the call's slot is migrating to this server.
pub(super) async fn run(
    connection: &mut MultiplexedConnection,
    call: &Call,
    asking: bool,
) -> Result<Reply, Failure> {
    match send(connection, by_hash(call), asking).await {
        // The script has not run, so it does not run twice.
        Err(failure) if failure.is_unknown_script() => {
            send(connection, by_source(call), asking).await
        }
        reply => reply,
    }
}

/// Runs scripts in one pipeline, and returns the result of each.
pub(super) async fn run_all(
    connection: &mut MultiplexedConnection,
    calls: &[Call],
) -> Vec<Result<Value, Failure>> {
    let mut results = send_all(connection, calls.iter().map(by_hash)).await;
    let (forgotten, again): (Vec<_>, Vec<_>) = (results.iter_mut().zip(calls))
        .filter(|(result, _)| result.as_ref().is_err_and(Failure::is_unknown_script))
        .map(|(result, call)| (result, by_source(call)))
        .unzip();
    if !again.is_empty() {
        let repeated = send_all(connection, again).await;
        for (result, repeated) in forgotten.into_iter().zip(repeated) {
            *result = repeated;
        }
    }
    results
}

/// A part of a pipeline.
pub(crate) enum Step {
    Script(Call),
    /// A script that is sent with its source, so the server need not know it.
    Source(Call),
    Command(Words),
    /// The command `WAIT`.
    Wait {
        replicas: u64,
        timeout_ms: u64,
    },
}

impl Step {
    pub(super) fn call(&self) -> Option<&Call> {
        match self {
            Self::Script(call) | Self::Source(call) => Some(call),
            Self::Command(_) | Self::Wait { .. } => None,
        }
    }

    fn command(&self, script: fn(&Call) -> Cmd) -> Cmd {
        match self {
            Self::Script(call) => script(call),
            Self::Source(call) => by_source(call),
            Self::Command(words) => plain(&words.iter().collect::<Vec<_>>()),
            Self::Wait { replicas, timeout_ms } => wait(*replicas, *timeout_ms),
        }
    }

    /// The command for the second run. A `WAIT` that has timed out gets no more time: the pipeline would time out too,
    /// and missing replicas would look like an unreachable server.
    fn retry(&self, first: &Result<Value, Failure>) -> Cmd {
        match (self, first) {
            (Self::Wait { replicas, .. }, Ok(Value::Int(count)))
                if count.unsigned_abs() < *replicas =>
            {
                wait(*replicas, 1)
            }
            _ => self.command(by_source),
        }
    }
}

/// The command `WAIT`. A timeout of 0 would mean forever.
fn wait(replicas: u64, timeout_ms: u64) -> Cmd {
    let mut command = redis::cmd("WAIT");
    command.arg(replicas).arg(timeout_ms.max(1));
    command
}

/// Runs steps in their order, in one pipeline. If the server has forgotten a script, all of them run again.
pub(super) async fn run_in_order(
    connection: &mut MultiplexedConnection,
    steps: &[Step],
) -> Result<Vec<Reply>, Failure> {
    let commands: Vec<_> = steps.iter().map(|step| step.command(by_hash)).collect();
    let mut results = send_all(connection, commands).await;
    if results.iter().any(|result| result.as_ref().is_err_and(Failure::is_unknown_script)) {
        let commands: Vec<_> =
            steps.iter().zip(&results).map(|(step, first)| step.retry(first)).collect();
        results = send_all(connection, commands).await;
    }
    results.into_iter().map(|result| result.and_then(read)).collect()
}

/// Runs steps once, in one pipeline, and returns the result of each.
pub(super) async fn run_once(
    connection: &mut MultiplexedConnection,
    steps: &[Step],
) -> Vec<Result<Reply, Failure>> {
    let commands: Vec<_> = steps.iter().map(|step| step.command(by_hash)).collect();
    let results = send_all(connection, commands).await;
    results.into_iter().map(|result| result.and_then(read)).collect()
}

/// A command that is not a script.
pub(super) fn plain(words: &[&[u8]]) -> Cmd {
    let mut command = Cmd::new();
    command.arg(words);
    command
}

fn by_hash(call: &Call) -> Cmd {
    let hash = call.script.hash(|source| redis::Script::new(source).get_hash().to_owned());
    command("EVALSHA", hash, call)
}

fn by_source(call: &Call) -> Cmd {
    command("EVAL", call.script.source(), call)
}

fn command(verb: &str, script: &str, call: &Call) -> Cmd {
    let words = 3 + call.keys.len() + call.args.len();
    let mut command = Cmd::with_capacity(words, 48 * words);
    command.arg(verb).arg(script).arg(call.keys.len());
    for word in call.keys.iter().chain(call.args.iter()) {
        command.arg(word);
    }
    command
}

/// Sends a command, and waits for its reply. Only an error of the whole command is an `Err`.
pub(super) async fn send(
    connection: &mut MultiplexedConnection,
    command: Cmd,
    asking: bool,
) -> Result<Reply, Failure> {
    let mut commands = redis::pipe();
    if asking {
        // `ASKING` applies only to the next command, so both go into one pipeline.
        commands.cmd("ASKING");
    }
    commands.add_command(command);
    let replies = connection.req_packed_commands(&commands, 0, commands.len()).await?;
    read(replies.into_iter().next_back().unwrap_or(Value::Nil))
}

async fn send_all(
    connection: &mut MultiplexedConnection,
    commands: impl IntoIterator<Item = Cmd>,
) -> Vec<Result<Value, Failure>> {
    let mut pipeline = redis::pipe();
    for command in commands {
        pipeline.add_command(command);
    }
    match connection.req_packed_commands(&pipeline, 0, pipeline.len()).await {
        Ok(replies) => replies.into_iter().map(|reply| Ok(checked(reply)?)).collect(),
        Err(error) => vec![Err(error.into()); pipeline.len()],
    }
}

fn checked(reply: Value) -> RedisResult<Value> {
    if let Value::ServerError(error) = reply { Err(error.into()) } else { Ok(reply) }
}

/// Converts a reply.
pub(super) fn read(value: Value) -> Result<Reply, Failure> {
    Ok(from_value(value.extract_error()?))
}

/// Scripts reply with integers, strings and arrays. Under Lua 5.4, an integer may come as a double. Maps become arrays,
/// as in RESP2, and other types become text.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the client's enum is open; unknown types become text"
)]
fn from_value(value: Value) -> Reply {
    match value {
        Value::Nil => Reply::Nil,
        Value::Int(number) => Reply::Int(number),
        #[expect(clippy::cast_possible_truncation, reason = "it is whole, and fits")]
        Value::Double(number) if number.fract() == 0.0 && number.abs() < 2_f64.powi(53) => {
            Reply::Int(number as i64)
        }
        Value::Boolean(flag) => Reply::Int(flag.into()),
        Value::BulkString(bytes) => Reply::Bytes(bytes),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => {
            Reply::Bytes(text.into_bytes())
        }
        Value::Okay => Reply::Bytes(b"OK".to_vec()),
        Value::Array(values) | Value::Set(values) => {
            Reply::List(values.into_iter().map(from_value).collect())
        }
        Value::Map(pairs) => {
            Reply::List(pairs.into_iter().flat_map(<[Value; 2]>::from).map(from_value).collect())
        }
        other => Reply::Bytes(format!("{other:?}").into_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_doubles_are_integers() {
        let reply = from_value(Value::Array(vec![Value::Double(30_000.0), Value::Double(-2.0)]));
        assert_eq!(reply, Reply::List(vec![Reply::Int(30_000), Reply::Int(-2)]));
        for other in [0.5, 1e16, f64::INFINITY, f64::NAN] {
            assert!(matches!(from_value(Value::Double(other)), Reply::Bytes(_)), "{other}");
        }
    }
}
