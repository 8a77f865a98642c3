//! Classifies the errors of Redis and redis-rs for the layers that retry calls and clean up after them.
//!
//! A [`Failure`] adds two main facts to the user's error: whether a retry may succeed, and whether the script may have
//! run.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use leasehold_lua::Reply;
use redis::{ErrorKind, RedisError};

use super::tls;
use crate::error::{BackendError, BackendErrorKind as Kind, Cause};

/// The codes of transient errors, as when the server loads its data, fails over, migrates slots, or runs a long script.
const TRANSIENT: &str =
    "LOADING BUSY TRYAGAIN CLUSTERDOWN MASTERDOWN MOVED ASK NOREPLICAS UNKILLABLE";

/// Transient errors without a code of their own. All but the last come from a command inside a script.
const TRANSIENT_PHRASES: [&str; 6] = [
    "while the cluster is down",
    "non local key in a cluster",
    "access a slot not served",
    "during rehashing of the slot",
    "on a stale replica",
    TOO_MANY_CLIENTS,
];

const TOO_MANY_CLIENTS: &str = "max number of clients";

/// The errors of a server that accepts connections, but is not in service.
const OUT_OF_SERVICE: [&str; 3] = ["LOADING", "CLUSTERDOWN", "MASTERDOWN"];

/// A script hits these errors at its first write or not at all, so it has changed nothing.
const BEFORE_ANY_WRITE: [&str; 4] = ["READONLY", "OOM", "NOREPLICAS", "MISCONF"];

/// The remedy if a single address redirects calls.
const USE_CLUSTER: &str =
    "the address is a node of a cluster: use Session::cluster_builder, or --cluster in the command";

/// The reason why a call failed.
#[derive(Clone)]
pub(crate) struct Failure {
    /// The error for the user.
    pub(crate) error: BackendError,
    /// The script may have run, or may still run. If `false`, it certainly has not.
    pub(crate) may_have_run: bool,
    /// The cause of this call's failure. It differs from that of `error` if an earlier error has kept the call from being sent.
    pub(crate) cause: Cause,
    /// After [`Cause::Stale`], the call's reply, which still arrives if the connection is only slow.
    pub(crate) pending: Option<PendingReply>,
}

/// Returns the reply to a call in flight. Dropping the last clone abandons the call.
#[derive(Clone)]
pub(crate) struct PendingReply(pub(crate) Arc<dyn Fn() -> ReplyFuture + Send + Sync>);

pub(crate) type ReplyFuture = BoxFuture<'static, Result<Reply, Failure>>;

/// The answer of a cluster node that does not have the key. It has not run the call.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Redirect<A> {
    /// The slot belongs to the node at this address.
    Moved(A),
    /// The slot is migrating to this address, and the key has already moved. The call must follow an `ASKING` there.
    Ask(A),
}

impl Failure {
    /// A failure of a call that has not run.
    pub(crate) fn new(error: BackendError) -> Self {
        Self { error, may_have_run: false, cause: Cause::Other, pending: None }
    }

    pub(crate) fn because(mut self, cause: Cause) -> Self {
        self.error.cause = cause;
        Self { cause, ..self }
    }

    /// The call was sent, and no reply came in time.
    pub(crate) fn timed_out() -> Self {
        Self { may_have_run: true, ..Self::new(BackendError::timed_out()) }.because(Cause::Timeout)
    }

    pub(super) fn stalled() -> Self {
        let failure = Self::no_master("a blocked thread holds up the connection");
        Self { may_have_run: true, ..failure }.because(Cause::Stalled)
    }

    /// The reply has an unknown layout.
    pub(crate) fn unreadable(error: impl Into<BackendError>) -> Self {
        Self { may_have_run: true, ..Self::new(error.into()) }
    }

    /// Locks cannot work on this server.
    pub(crate) fn unsupported(why: &str) -> Self {
        Self::new(BackendError::new(Kind::Unsupported, why))
    }

    /// A script that handles several items has caught this error for one of them.
    pub(crate) fn caught_by_script(text: &str) -> Self {
        Self::new(BackendError::new(kind_of(text), text)).because(Cause::Refusal)
    }

    /// The call was not sent, because the master is in its grace.
    pub(crate) fn in_grace() -> Self {
        Self::new(BackendError::new(Kind::Grace, "")).because(Cause::Refusal)
    }

    /// The call was not sent, because its connection leads to a replica.
    pub(crate) fn at_replica() -> Self {
        Self::caught_by_script("READONLY only a master grants locks and stores jobs")
    }

    /// The call was not sent, because its connection leads to a former master.
    pub(super) fn outdated() -> Self {
        Self::in_grace().because(Cause::Outdated)
    }

    pub(crate) fn mute(why: &str) -> Self {
        Self::unsupported(why).because(Cause::Mute)
    }

    /// Reclassifies a failure of `SUBSCRIBE` or `PUBLISH`: a permanent refusal means that the server has no Pub/Sub. A
    /// missing permission stays an error, because the user can grant it.
    pub(super) fn of_pubsub(self) -> Self {
        let is_mute = self.cause != Cause::NoResp3
            && !self.is_transient()
            && matches!(self.error.kind(), Kind::Unsupported | Kind::Server);
        let failure = Self { may_have_run: false, ..self };
        if is_mute { failure.because(Cause::Mute) } else { failure }
    }

    /// Adds the remedy to a redirect that a session with a single server cannot follow. Only `ASK` is transient.
    pub(super) fn not_followed(self) -> Self {
        let text = format!("{} ({USE_CLUSTER})", self.error.detail());
        let cause = if self.error.code() == "ASK" { self.cause } else { Cause::Misdirected };
        Self { error: self.error.reworded(text).with_source(self.error), ..self }.because(cause)
    }

    /// No connection was made, so the call was not sent.
    pub(super) fn connecting(error: RedisError) -> Self {
        if let Some(cause) = tls::refusal(&error) {
            return Self::new(BackendError::new(Kind::Tls, cause).with_source(error));
        }
        if refuses_resp3(&error) {
            // The server's text may repeat the arguments of `HELLO`, which contain the password.
            return Self::unsupported("RESP3").because(Cause::NoResp3);
        }
        if let Some(text) = with_lost_code(&error) {
            let error = BackendError::new(kind_of(&text), text).with_source(error);
            return Self::new(error).because(Cause::Select);
        }
        Self { may_have_run: false, ..Self::from(error) }
    }

    /// Connecting has timed out, so the call was not sent.
    pub(crate) fn connecting_timed_out() -> Self {
        Self::no_master("no connection in time").because(Cause::Timeout)
    }

    /// No server is known that could run the call.
    pub(crate) fn no_master(why: &str) -> Self {
        Self::new(BackendError::new(Kind::Unreachable, why))
    }

    /// Whether an immediate retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        let lasts = matches!(self.cause, Cause::Crowded | Cause::Misdirected);
        self.cause == Cause::Exhausted || (self.error.is_transient() && !lasts)
    }

    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.cause, Cause::Refusal | Cause::Select | Cause::Misdirected | Cause::Outdated)
    }

    pub(crate) fn is_grace(&self) -> bool {
        self.error.kind() == Kind::Grace
    }

    /// Whether the server refuses all writes for now.
    pub(super) fn is_before_any_write(&self) -> bool {
        BEFORE_ANY_WRITE.iter().any(|code| has_code(self.error.detail(), code))
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        matches!(self.cause, Cause::Timeout | Cause::Stale)
    }

    /// Whether the connection is useless: it is broken, or leads to a replica or a former master.
    pub(crate) fn needs_new_connection(&self) -> bool {
        let kind = self.error.kind();
        kind == Kind::ReadOnly
            || self.cause == Cause::Outdated
            || (kind == Kind::Unreachable && self.cause != Cause::Timeout)
    }

    /// Whether the slot is migrating, and neither node has all keys of the call.
    pub(crate) fn is_slot_moving(&self) -> bool {
        self.error.code() == "TRYAGAIN"
    }

    pub(crate) fn is_mute(&self) -> bool {
        self.cause == Cause::Mute
    }

    /// The server has reached its `maxmemory`.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.error.kind() == Kind::OutOfMemory
    }

    /// The server has forgotten the script.
    pub(crate) fn is_unknown_script(&self) -> bool {
        self.error.code() == "NOSCRIPT"
    }

    /// Where a cluster node sends the caller: `MOVED <slot> <address>` or `ASK <slot> <address>`.
    pub(super) fn redirect(&self) -> Option<Redirect<&str>> {
        let address = self.error.detail().split(' ').nth(2)?;
        match self.error.code() {
            "MOVED" => Some(Redirect::Moved(address)),
            "ASK" => Some(Redirect::Ask(address)),
            _ => None,
        }
    }
}

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Self {
        let whole = error.detail().unwrap_or_default();
        // I19: the arguments of an unknown command may contain a password, or the id of an acquisition.
        let detail = whole.split(", with args").next().unwrap_or_default();
        let repeats_arguments = detail != whole;
        let (kind, text) = match error.code() {
            // With RESP2, a wrong password need not have a code of its own.
            Some("ERR") if error.kind() == ErrorKind::AuthenticationFailed => {
                (Kind::Auth, format!("ERR {detail}"))
            }
            Some(code) => {
                let text = format!("{code} {detail}").trim_end().to_owned();
                (kind_of(&text), text)
            }
            None if error.kind() == ErrorKind::AuthenticationFailed => (Kind::Auth, String::new()),
            None => (Kind::Unreachable, error.to_string()),
        };
        let is_refusal = kind != Kind::Unreachable;
        let may_have_run = if is_refusal {
            // An error raised inside a script names the script. Any other error is a refusal to run the script.
            let names_script = detail.contains("script: ") || detail.contains("user_script");
            names_script && !BEFORE_ANY_WRITE.iter().any(|code| has_code(&text, code))
        } else {
            !error.is_connection_refusal()
        };
        let unanswered = if error.is_timeout() { Cause::Timeout } else { Cause::Other };
        let cause = if is_refusal { Cause::Refusal } else { unanswered };
        let plain = BackendError::new(kind, text);
        let error = if repeats_arguments { plain } else { plain.with_source(error) };
        Self { may_have_run, ..Self::new(error) }.because(cause)
    }
}

/// redis-rs gives every refusal of `SELECT` the code `ERR`. Returns the server's text with the code that it had.
fn with_lost_code(error: &RedisError) -> Option<String> {
    const CODES: [(&str, &str); 3] = [
        ("no permissions to", "NOPERM"),
        ("is busy running", "BUSY"),
        ("authentication required", "NOAUTH"),
    ];
    let detail = error.detail().filter(|_| error.code() == Some("ERR"))?;
    let (_, code) = CODES.iter().find(|(phrase, _)| detail.to_lowercase().contains(phrase))?;
    Some(format!("{code} {detail}"))
}

/// Whether this is the answer to `HELLO 3` of a server that speaks only RESP2.
fn refuses_resp3(error: &RedisError) -> bool {
    let names_hello = error.detail().is_some_and(|it| it.to_lowercase().contains("hello"));
    match error.code() {
        _ if error.kind() == ErrorKind::RESP3NotSupported => true,
        Some("NOPROTO") => true,
        // A server that knows `HELLO` mentions it in this error. Other servers refuse everything but `AUTH`.
        Some("NOAUTH") => !names_hello,
        Some(_) => names_hello,
        None => false,
    }
}

impl BackendError {
    /// Whether the cause goes away by itself, as a failover does.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.kind(), Kind::Unreachable | Kind::ReadOnly | Kind::Grace)
            || TRANSIENT.split(' ').any(|code| has_code(self.detail(), code))
            || TRANSIENT_PHRASES.iter().any(|phrase| self.detail().contains(phrase))
            || self.is_crowded()
            || (self.kind() == Kind::OutOfMemory && self.cause == Cause::Exhausted)
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.cause == Cause::Crowded
    }

    /// Whether an outage would cause this error. Overload causes some of these errors too.
    pub(crate) fn is_outage(&self) -> bool {
        self.kind() == Kind::Unreachable || OUT_OF_SERVICE.contains(&self.code())
    }

    /// Whether the server is up, but refuses all calls of the session, whatever their keys.
    pub(crate) fn is_lockout(&self) -> bool {
        matches!(self.kind(), Kind::Auth | Kind::Tls)
            || self.code() == "BUSY"
            || self.detail().contains(TOO_MANY_CLIENTS)
    }

    /// Whether the error is a mere timeout, which overload can cause.
    pub(crate) fn is_timeout(&self) -> bool {
        matches!(self.cause, Cause::Timeout | Cause::Stale | Cause::Stalled)
    }

    /// The first word of a server's error.
    pub(crate) fn code(&self) -> &str {
        self.detail().split(' ').next().unwrap_or_default()
    }
}

/// The kind of a server's error.
fn kind_of(text: &str) -> Kind {
    const CODES: [(&str, Kind); 11] = [
        ("NOAUTH", Kind::Auth),
        ("WRONGPASS", Kind::Auth),
        // Protected mode: the server has no password, and accepts only local connections.
        ("DENIED", Kind::Auth),
        ("NOPROTO", Kind::Unsupported),
        ("NOPERM", Kind::NoPermission),
        ("WRONGTYPE", Kind::WrongType),
        ("READONLY", Kind::ReadOnly),
        // Valkey's replicas say this instead, if the connection has asked for it.
        ("REDIRECT", Kind::ReadOnly),
        // The answer to a `WAIT` when the master becomes a replica.
        ("UNBLOCKED", Kind::ReadOnly),
        ("OOM", Kind::OutOfMemory),
        ("CROSSSLOT", Kind::CrossSlot),
    ];
    // Errors without a code of their own.
    const PHRASES: [(&str, Kind); 9] = [
        ("hash to the same slot", Kind::CrossSlot),
        ("wait cannot be used with replica", Kind::ReadOnly),
        ("executing the script can't", Kind::NoPermission),
        ("acl failure in script", Kind::NoPermission),
        ("unknown command", Kind::Unsupported),
        ("unknown redis command", Kind::Unsupported),
        ("unsupported command", Kind::Unsupported),
        ("not allowed from script", Kind::Unsupported),
        // Valkey without its Lua module.
        ("could not find scripting engine", Kind::Unsupported),
    ];
    let lower = text.to_lowercase();
    let by_phrase = PHRASES.iter().find(|(phrase, _)| lower.contains(phrase));
    let by_code = CODES.iter().find(|(code, _)| has_code(text, code));
    by_phrase.or(by_code).map_or(Kind::Server, |(_, kind)| *kind)
}

/// Whether a server's error has this code. Servers before 7.0 wrap an error that a script met in an `ERR`, with the code
/// inside. If the script has caught and returned it, even the `ERR` is missing.
fn has_code(text: &str, code: &str) -> bool {
    let mut words = text.split(' ');
    match words.next() {
        Some("ERR" | "@user_script:") if text.contains("user_script") => {
            words.any(|word| word.trim_start_matches('-') == code)
        }
        first => first == Some(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_error_of_an_old_server_is_unwrapped() {
        let wrapped = "Error running script (call to f_1): @user_script:3: @user_script: 3: -READONLY You can't write";
        assert_eq!(kind_of(&format!("ERR {wrapped}")), Kind::ReadOnly);
        assert_eq!(kind_of("ERR user_script:9: WRONGTYPE the fencing token key"), Kind::WrongType);
        assert_eq!(kind_of("@user_script: 25: -READONLY You can't write"), Kind::ReadOnly);
        assert_eq!(kind_of("ERR a user named READONLY"), Kind::Server);
        let denied = "The user executing the script can't run this command or subcommand script: 1, on @user_script:2.";
        assert_eq!(kind_of(&format!("ERR {denied}")), Kind::NoPermission);
        assert_eq!(kind_of("OOM command not allowed"), Kind::OutOfMemory);
    }

    /// The error texts of Redis, Kvrocks and Dragonfly.
    #[test]
    fn command_that_scripts_may_not_call_is_unsupported() {
        for text in [
            "ERR This Redis command is not allowed from script script: 1f, on @user_script:1.",
            "This Redis command is not allowed from scripts",
            "@user_script: 1: -ERR This Redis command is not allowed from script",
        ] {
            assert_eq!(kind_of(text), Kind::Unsupported, "{text}");
        }
    }

    #[test]
    fn wait_on_a_demoted_master_is_read_only() {
        assert_eq!(kind_of("UNBLOCKED force unblock"), Kind::ReadOnly);
        let refusal = "WAIT cannot be used with replica instances. Please also note that";
        assert_eq!(kind_of(&format!("ERR {refusal}")), Kind::ReadOnly);
    }

    fn error(text: &str) -> RedisError {
        let reply = redis::parse_redis_value(format!("-{text}\r\n").as_bytes()).unwrap();
        reply.extract_error().unwrap_err()
    }

    /// The failure for this error of the server.
    fn failure(text: &str) -> Failure {
        error(text).into()
    }

    #[test]
    fn refusals_of_resp3_are_recognised() {
        for (text, expected) in [
            ("NOPROTO unsupported protocol version", true),
            ("ERR unknown command 'HELLO', with args beginning with: '3'", true),
            ("ERR unsupported command 'hello'", true),
            ("NOAUTH Authentication required.", true),
            ("NOAUTH HELLO must be called with the client already authenticated", false),
            ("WRONGPASS invalid username-password pair", false),
            ("ERR max number of clients reached", false),
        ] {
            assert_eq!(
                Failure::connecting(error(text)).cause == Cause::NoResp3,
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn refusal_of_select_keeps_its_code() {
        for (text, kind, transient) in [
            ("User app has no permissions to run the 'select' command", Kind::NoPermission, false),
            ("No permissions to access database", Kind::NoPermission, false),
            ("Redis is busy running a script. You can only call SCRIPT KILL", Kind::Server, true),
            ("Valkey is busy running a module command.", Kind::Server, true),
            ("Authentication required.", Kind::Auth, false),
            ("DB index is out of range", Kind::Server, false),
        ] {
            let code = redis::ServerErrorKind::ResponseError.into();
            let refusal = (code, "Redis server refused to switch database", text.to_owned());
            let failure = Failure::connecting(refusal.into());
            assert_eq!((failure.error.kind(), failure.is_transient()), (kind, transient), "{text}");
        }
    }

    #[test]
    fn server_without_lua_is_unsupported() {
        assert_eq!(kind_of("ERR Could not find scripting engine 'lua'"), Kind::Unsupported);
    }

    #[test]
    fn arguments_of_an_unknown_command_are_left_out() {
        for command in ["HELLO", "AUTH", "EVALSHA"] {
            let text =
                format!("ERR unknown command '{command}', with args beginning with: 'secret'");
            let error = Failure::connecting(error(&text)).error;
            assert!(!format!("{error} {error:?}").contains("secret"), "{error:?}");
        }
    }

    /// The error of a command inside a script, as servers report it before 7.0 and since.
    fn in_script(text: &str) -> [Failure; 2] {
        let old = format!(
            "ERR Error running script (call to f_1): @user_script:3: @user_script: 3: -{text}"
        );
        [failure(&old), failure(&format!("{text} script: 1f, on @user_script:3."))]
    }

    #[test]
    fn refused_first_write_has_changed_nothing() {
        for (text, transient) in [
            ("READONLY You can't write against a read only replica.", true),
            ("NOREPLICAS Not enough good replicas to write.", true),
            ("OOM command not allowed when used memory > 'maxmemory'.", false),
            ("MISCONF Errors writing to the AOF file: No space left on device", false),
        ] {
            for failure in in_script(text) {
                assert!(failure.is_refusal() && !failure.may_have_run, "{}", failure.error);
                assert_eq!(failure.is_transient(), transient, "{}", failure.error);
            }
        }
    }

    #[test]
    fn trouble_of_a_cluster_passes_inside_scripts_too() {
        for text in [
            "ERR Script attempted to execute a command while the cluster is down",
            "ERR Script attempted to execute a write command while the cluster is down and readonly",
            "ERR Script attempted to access a non local key in a cluster node",
            "ERR Script attempted to access a slot not served",
            "ERR Can not execute the command on a stale replica",
        ] {
            for failure in in_script(text) {
                assert!(
                    failure.is_refusal() && failure.may_have_run && failure.is_transient(),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn refused_connections_have_their_kinds() {
        for (text, kind, transient) in [
            ("ERR max number of clients reached", Kind::Server, true),
            ("ERR max number of clients + cluster connections reached", Kind::Server, true),
            ("DENIED Running in protected mode", Kind::Auth, false),
            ("NOPROTO unsupported protocol version", Kind::Unsupported, false),
            ("REDIRECT 10.0.0.2:6379", Kind::ReadOnly, true),
        ] {
            let failure = failure(text);
            assert_eq!((failure.error.kind(), failure.is_transient()), (kind, transient), "{text}");
        }
    }
}
