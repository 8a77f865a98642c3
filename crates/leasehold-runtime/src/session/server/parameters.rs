//! Applies the query parameters of a Redis URL to the connection settings.
//!
//! Users share URLs with Redis clients of other languages, and each client has its own parameter names. A parameter
//! that selects the database, the credentials or TLS is either honoured or refused. All other parameters are ignored.

use redis::{ConnectionAddr, ConnectionInfo};

use crate::config_error::ConfigError;

/// The parameters that name a file with certificates: the authorities, the client's certificate, and its key.
const FILES: [&str; 3] = ["ssl_ca_certs", "ssl_certfile", "ssl_keyfile"];

/// The setting that a parameter selects.
#[derive(Clone, Copy, PartialEq)]
enum ParameterKind {
    Database,
    Prefix,
    User,
    Password,
    Encryption,
    /// Whether the server's certificate has to be valid. It is verified anyway, which satisfies either choice.
    Verification,
    /// An index into [`FILES`].
    File(usize),
    OtherTls,
}

impl ParameterKind {
    fn of(name: &str) -> Option<Self> {
        let name = normalize_name(name);
        if let Some(file) = FILES.iter().position(|file| normalize_name(file) == name) {
            return Some(Self::File(file));
        }
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        Some(match &*name {
            "db" | "database" | "defaultdatabase" | "dbindex" => Self::Database,
            "prefix" | "keyprefix" | "namespace" => Self::Prefix,
            "user" | "username" => Self::User,
            "pass" | "password" | "passwd" | "pwd" | "auth" => Self::Password,
            "ssl" | "tls" | "secure" | "usessl" | "usetls" | "enablessl" | "enabletls"
            | "sslmode" | "sslenabled" | "tlsenabled" => Self::Encryption,
            _ if has(&[
                "verify",
                "insecure",
                "certreqs",
                "checkhostname",
                "rejectunauthorized",
            ]) =>
            {
                Self::Verification
            }
            _ if has(&["timeout"]) => return None,
            _ if ["ssl", "tls", "cacert"].iter().any(|start| name.starts_with(start)) => {
                Self::OtherTls
            }
            _ => return None,
        })
    }
}

/// Applies the parameters to `settings`. Fails if a parameter is unsupported or contradicts the rest of the URL.
pub(super) fn apply(
    settings: ConnectionInfo,
    parameters: &[(String, String)],
) -> Result<ConnectionInfo, ConfigError> {
    let values = |kind| {
        let found =
            parameters.iter().filter(move |(name, _)| ParameterKind::of(name) == Some(kind));
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    };
    for (name, value) in parameters {
        check(&settings, name, value).map_err(ConfigError::of_address)?;
    }
    let settings =
        with_credentials(settings, values(ParameterKind::User), values(ParameterKind::Password))?;
    match [0, 1, 2].map(|file| values(ParameterKind::File(file)).next_back()) {
        [None, None, None] => Ok(settings),
        files => with_files(settings, files),
    }
}

/// Whether the value of this parameter is a name, a password or a path, in which users leave `@` unescaped.
pub(super) fn takes_at_sign(name: &str) -> bool {
    let is_text = matches!(
        ParameterKind::of(name),
        Some(ParameterKind::User | ParameterKind::Password | ParameterKind::File(_))
    );
    !name.contains('@') && (is_text || normalize_name(name).ends_with("name"))
}

/// Reduces a parameter name to lower-case letters, because clients differ in case and separators. Also strips the
/// `amp;` that remains when a web page has turned the preceding `&` into `&amp;`.
fn normalize_name(name: &str) -> String {
    let name = name.strip_prefix("amp;").unwrap_or(name);
    name.chars().filter(char::is_ascii_alphabetic).map(|it| it.to_ascii_lowercase()).collect()
}

fn check(settings: &ConnectionInfo, name: &str, value: &str) -> Result<(), &'static str> {
    let is_socket = matches!(settings.addr(), ConnectionAddr::Unix(_));
    let is_database = value.is_empty() || value.parse() == Ok(settings.redis_settings().db());
    let is_encrypted = matches!(settings.addr(), ConnectionAddr::TcpTls { .. });
    let is_off = ["false", "0", "no", "off", "disable", "none", "cert_none"]
        .contains(&&*value.to_lowercase());
    let cause = match ParameterKind::of(name) {
        None if hides_parameter(value) => "its parameters must be separated by &",
        None | Some(ParameterKind::User | ParameterKind::Password) => return Ok(()),
        Some(ParameterKind::Database) if is_database || (is_socket && name == "db") => {
            return Ok(());
        }
        // Some clients obey the parameter and others ignore it, so the address is ambiguous (I1).
        Some(ParameterKind::Database) => {
            "a parameter names another database, and redis-rs ignores it: remove it, or to change the database, write it in \
             the path, as in redis://host/1, or for a socket as ?db=1"
        }
        Some(ParameterKind::Prefix) if value.is_empty() => return Ok(()),
        // Two deployments that differ only in it would share their locks and jobs.
        Some(ParameterKind::Prefix) => {
            "a parameter names a prefix for keys, which would be ignored: remove it, and set the session's prefix (--prefix)"
        }
        Some(ParameterKind::Encryption) if is_encrypted && is_off => {
            "a parameter turns TLS off, but rediss:// turns it on: remove one of them"
        }
        Some(_) if is_off => return Ok(()),
        Some(ParameterKind::File(_) | ParameterKind::OtherTls) if value.is_empty() => return Ok(()),
        Some(_) if !is_encrypted => "a parameter asks for TLS, so it must begin with rediss://",
        Some(ParameterKind::OtherTls) => {
            "it has a parameter for TLS that is not supported; ssl_ca_certs, ssl_certfile and ssl_keyfile are"
        }
        Some(ParameterKind::Encryption | ParameterKind::Verification | ParameterKind::File(_)) => {
            return Ok(());
        }
    };
    Err(cause)
}

/// Whether a recognised parameter was appended to `value` with `?` or `;` instead of `&`.
fn hides_parameter(value: &str) -> bool {
    let mut appended = value.split(['?', ';']).skip(1).filter_map(|pair| pair.split_once('='));
    appended.any(|(name, _)| ParameterKind::of(name).is_some())
}

fn with_credentials<'a>(
    settings: ConnectionInfo,
    users: impl Iterator<Item = &'a str>,
    passwords: impl Iterator<Item = &'a str>,
) -> Result<ConnectionInfo, ConfigError> {
    let invalid = ConfigError::of_address;
    let mut redis = settings.redis_settings().clone();
    for password in passwords {
        if redis.password().is_some_and(|other| other != password) {
            return Err(invalid("it contains two different passwords"));
        }
        redis = redis.set_password(password);
    }
    for user in users {
        if redis.username().is_some_and(|other| other != user) {
            return Err(invalid("it names two different users"));
        }
        if redis.password().is_none() && user != "default" {
            return Err(invalid("a parameter names a user, but there is no password"));
        }
        redis = redis.set_username(user);
    }
    Ok(settings.set_redis_settings(redis))
}

#[cfg(feature = "tokio-rustls-comp")]
fn with_files(
    settings: ConnectionInfo,
    files: [Option<&str>; 3],
) -> Result<ConnectionInfo, ConfigError> {
    let read = |file: usize| {
        let unreadable = |error| format!("cannot read the file of {}: {error}", FILES[file]);
        let contents = files[file].map(super::certificates::read_certificate_file).transpose();
        contents.map_err(|error| ConfigError::of_address(unreadable(error)))
    };
    let client_tls = match (read(1)?, read(2)?) {
        (None, None) => None,
        (None, Some(_)) => return Err(ConfigError::of_address("ssl_keyfile needs ssl_certfile")),
        (Some(client_cert), key) => {
            let client_key = key.unwrap_or_else(|| client_cert.clone());
            Some(redis::ClientTlsConfig { client_cert, client_key })
        }
    };
    super::certificates::add(settings, &redis::TlsCertificates { client_tls, root_cert: read(0)? })
}

#[cfg(not(feature = "tokio-rustls-comp"))]
fn with_files(_: ConnectionInfo, _: [Option<&str>; 3]) -> Result<ConnectionInfo, ConfigError> {
    Err(ConfigError::of_address("files with certificates need the feature tokio-rustls-comp"))
}
