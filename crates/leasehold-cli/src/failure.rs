//! [`Failure`], the error type of all subcommands: maps the library's errors to an exit code and a message.

use std::error::Error;
use std::ffi::OsStr;
use std::fmt;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;

use leasehold::latch::LatchError;
use leasehold::{AcquireError, BackendError, ConfigError, ConnectError, ExtendError};
use rustls::AlertDescription::CertificateRequired;
use rustls::CertificateError::{BadSignature, NotValidForNameContext, UnknownIssuer};
use rustls::Error::{AlertReceived, InvalidCertificate};

use crate::messages::say;
use crate::spelling::printable;

/// The arguments are wrong. Nothing was sent.
pub(crate) const USAGE: u8 = 64;
/// Redis is unreachable, or refuses the call.
pub(crate) const UNAVAILABLE: u8 = 69;
/// An internal error, such as failed I/O.
const INTERNAL: u8 = 70;
/// The lock was not acquired (it was busy or quarantined, for example), the latch did not open, or a job queue is full.
pub(crate) const BUSY: u8 = 75;
/// A pushed job may or may not have been added.
pub(crate) const UNKNOWN: u8 = 76;
/// A certificate file is unusable, or a semaphore's limit or a latch's count conflicts with the request.
pub(crate) const CONFIG: u8 = 78;
/// The lock was lost while the command ran.
pub(crate) const LOST: u8 = 79;
/// The command cannot be executed.
const NOT_EXECUTABLE: u8 = 126;
/// There is no such command.
const NOT_FOUND: u8 = 127;

/// The error that `lib/pause.lua` raises in every script that stores a limit.
const LIMIT_DURING_PAUSE: &str = "the limit of a paused semaphore must be below 500000000";

/// The system reports this as "No such file".
const MISSING_INTERPRETER: &str = "the file exists, but its interpreter does not; if it is a script, check its #! line, \
    which must not end with a carriage return (CRLF); otherwise it was built for another system";

/// The reason why this program ends without the exit status of a command.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    /// The message for standard error. If it is empty, nothing is printed.
    text: String,
    /// The failure is ordinary contention: another client holds the lock.
    is_routine: bool,
    /// The error of Redis, if it kept the session from opening.
    pub(crate) cause: Option<BackendError>,
}

impl Failure {
    pub(crate) fn new(code: u8, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), is_routine: false, cause: None }
    }

    /// The wait for the lock timed out.
    pub(crate) fn busy(text: String) -> Self {
        Self { is_routine: true, ..Self::new(BUSY, text) }
    }

    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self::new(USAGE, text)
    }

    /// Redis is unreachable, or has refused a call. If it has refused a limit, the user's number is at fault.
    fn of_redis(text: String) -> Self {
        if text.contains(LIMIT_DURING_PAUSE) {
            return Self::new(CONFIG, LIMIT_DURING_PAUSE);
        }
        Self::new(UNAVAILABLE, text)
    }

    /// An argument looks like an address. The message does not quote it, because it may contain a password (I19).
    pub(crate) fn misplaced_address() -> Self {
        Self::usage(
            "an argument does not fit, and is not repeated because it may contain a password; \
             an address belongs after --url, or in REDIS_URL",
        )
    }

    /// The command was not started.
    pub(crate) fn of_start(command: &OsStr, error: &io::Error) -> Self {
        let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
        let cause = match code == NOT_FOUND && is_program(command) {
            true => MISSING_INTERPRETER.into(),
            false => error.to_string(),
        };
        Self::new(code, format!("cannot run {}: {cause}", printable(&command.to_string_lossy())))
    }

    /// A signal ended this program before it had started a command.
    pub(crate) fn of_signal(signal: rustix::process::Signal) -> Self {
        Self::new(by_signal(signal.as_raw()), "")
    }

    /// Replaces the exit code [`BUSY`] with `code`. With 0, contention counts as success, so its message is dropped
    /// unless standard error is a terminal: cron would send it as a mail.
    pub(crate) fn with_busy_code(self, code: u8) -> Self {
        match self.code {
            BUSY if code == 0 && self.is_routine && !io::stderr().is_terminal() => {
                Self::new(code, "")
            }
            BUSY => Self { code, ..self },
            _ => self,
        }
    }

    /// Whether the arguments caused the failure.
    pub(crate) fn is_usage(&self) -> bool {
        [USAGE, CONFIG].contains(&self.code)
    }

    /// Prints the message, and returns the exit code.
    pub(crate) fn report(&self) -> u8 {
        if !self.text.is_empty() {
            say(&self.text);
        }
        self.code
    }
}

/// Whether `command` names a file, by its path or in `PATH`.
fn is_program(command: &OsStr) -> bool {
    if command.as_encoded_bytes().contains(&b'/') {
        return Path::new(command).is_file();
    }
    let Some(folders) = std::env::var_os("PATH") else { return false };
    std::env::split_paths(&folders).any(|folder| folder.join(command).is_file())
}

/// Whether a Redis error persists until an operator changes a Redis user, a key, an address or a flag.
pub(crate) fn is_permanent(error: &BackendError) -> bool {
    use leasehold::BackendErrorKind::{
        Auth, CrossSlot, NoPermission, NoThread, Tls, Unsupported, WrongType,
    };
    matches!(
        error.kind(),
        Auth | CrossSlot | NoPermission | NoThread | Tls | Unsupported | WrongType
    )
}

/// The exit code that shells give to a program that a signal has ended.
pub(crate) fn by_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The text of an error. If Redis is its cause, the advice names flags instead of the library's options.
pub(crate) fn with_flags(error: &(dyn Error + 'static)) -> String {
    let Some(cause) = error.source().and_then(|it| it.downcast_ref::<BackendError>()) else {
        return error.to_string();
    };
    error.to_string().replace(&cause.to_string(), &name_flags(cause))
}

/// Only for the library's own words, because a user's name has to stay as it is.
pub(crate) fn name_flags(advice: &dyn fmt::Display) -> String {
    let text = advice.to_string().replace("accept_data_loss", "--accept-data-loss");
    text.replace("wait_replicas", "--wait-replicas")
}

/// The flag that sets an option of the library.
fn flag(option: &str) -> &str {
    match option {
        "connect_timeout" => "--connect-timeout",
        "expires_after" => "--expires",
        "hold_at_least" => "--at-least",
        "hold_at_most" => "--max-hold",
        "id" => "--job",
        "label" => "--label",
        "lease" => "--ttl",
        "prefix" => "--prefix",
        "quarantine" => "--quarantine",
        other => other,
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage(error.message_with(flag))
    }
}

impl From<ConnectError> for Failure {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are about the server")]
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Url => {
                Self::usage("--cluster and --sentinel need addresses with a host, not Unix sockets")
            }
            ConnectError::Connect(ref cause) | ConnectError::Inbox(ref cause) => {
                let text = format!("{error}{}", remedy(cause).unwrap_or_default());
                Self { cause: Some(cause.clone()), ..Self::new(UNAVAILABLE, text) }
            }
            ConnectError::Config(error) => error.into(),
            other => Self::new(UNAVAILABLE, other.to_string()),
        }
    }
}

/// A hint that names the flags that fix a failed TLS handshake.
#[expect(clippy::wildcard_enum_match_arm, reason = "no option helps against the others")]
fn remedy(error: &BackendError) -> Option<&'static str> {
    // redis-rs wraps the rustls error twice.
    let cause = error.source()?.source()?.downcast_ref::<Arc<dyn Error + Send + Sync>>()?;
    Some(match cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref()? {
        InvalidCertificate(NotValidForNameContext { presented, .. }) if !presented.is_empty() => {
            "; use a host that it is valid for (--map-address, if a cluster or a sentinel has announced this one), or \
             accept any certificate with --tls-insecure"
        }
        InvalidCertificate(UnknownIssuer | BadSignature) => {
            "; --tls-ca has to name the authority that did, or --tls-insecure accepts any certificate"
        }
        AlertReceived(CertificateRequired) => "; name one with --tls-cert and --tls-key",
        _ => return None,
    })
}

impl From<BackendError> for Failure {
    fn from(error: BackendError) -> Self {
        Self::of_redis(error.to_string())
    }
}

impl From<AcquireError> for Failure {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others mean that it is busy")]
    fn from(error: AcquireError) -> Self {
        let code = match &error {
            // The library's message would say "after 0 s".
            AcquireError::TimedOut { name, waited, .. } if waited.is_zero() => {
                return Self::busy(format!("\"{name}\" is busy"));
            }
            AcquireError::TimedOut { .. } => return Self::busy(error.to_string()),
            AcquireError::Backend { .. } => return Self::of_redis(with_flags(&error)),
            AcquireError::NeverFits { .. } => CONFIG,
            AcquireError::Config(error) => return error.clone().into(),
            _ => BUSY,
        };
        Self::new(code, error.to_string())
    }
}

impl From<ExtendError> for Failure {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are about the server")]
    fn from(error: ExtendError) -> Self {
        let code = match &error {
            ExtendError::Lost(_) => BUSY,
            ExtendError::Config(error) => return error.clone().into(),
            _ => UNAVAILABLE,
        };
        Self::new(code, format!("the command was not started: {error}"))
    }
}

impl From<LatchError> for Failure {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others mean that it is not open")]
    fn from(error: LatchError) -> Self {
        let code = match &error {
            LatchError::Backend { .. } | LatchError::Unknown { .. } => UNAVAILABLE,
            LatchError::Config(error) => return error.clone().into(),
            LatchError::OtherCount { .. } => CONFIG,
            LatchError::Expired { name } => {
                let causes = "expired before it opened (--expires), or redis lost its keys";
                return Self::new(BUSY, format!("the latch \"{name}\" {causes}"));
            }
            _ => BUSY,
        };
        Self::new(code, error.to_string())
    }
}

/// It is no failure if the reader closes the pipe early, as `head` does.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::new(0, "");
        }
        Self::new(INTERNAL, error.to_string())
    }
}
