//! [`Server`], the address that a user gives to a session, and its conversion to the `ConnectionInfo` of redis-rs.
//!
//! `From` cannot fail, so it only stores a URL, which is parsed when it is used. `FromStr` parses at once.

#[cfg(feature = "tokio-rustls-comp")]
pub(crate) mod certificates;
mod parameters;
mod url;

use std::str::FromStr;

use redis::{Client, ConnectionInfo, ErrorKind, IntoConnectionInfo, RedisResult};

use crate::config_error::ConfigError;
use crate::error::ConnectError;
use crate::unquoted::unquoted;

/// A Redis server: its address, or a client that leads to it and may have certificates.
///
/// | Address | Server |
/// |---|---|
/// | `redis://user:password@host:port/db` | over TCP; only the host is required |
/// | `rediss://…` | the same with TLS |
/// | `redis+unix:///path?db=0&user=…&pass=…` | at a Unix socket |
///
/// `valkey` may replace `redis`, and `unix` may replace `redis+unix`. Spaces and quotes around an address are ignored.
///
/// Always percent-encode a password: `/` is `%2F`, `?` is `%3F`, `#` is `%23` and `%` is `%25`. Otherwise `a@b?name=c` looks
/// like the host `b` with a parameter, and an error may name that host. For the same reason, an `@` after the host is
/// refused, except in a parameter for a password or a name, such as `client_name`.
///
/// # Parameters
/// Addresses that were written for other clients often have parameters. All but these are ignored:
///
/// | Parameter | Effect |
/// |---|---|
/// | `db`, `database` | Refused if it differs from the path, because not every client obeys it. For a Unix socket, `db` chooses the database. |
/// | `prefix`, `key_prefix`, `namespace` | Refused. Use [`SessionBuilder::prefix`](crate::SessionBuilder::prefix). |
/// | `password`, `pass`, `username`, `user` | Used. Refused if the address has another one, or a user without a password. |
/// | `ssl`, `tls` | Refused if it contradicts `redis://` or `rediss://`. |
/// | `ssl_ca_certs`, `ssl_certfile`, `ssl_keyfile` | These PEM files, of up to 16 MiB each, are read together with the address, and used. |
/// | `ssl_cert_reqs`, `skip_verify` and the like | Accepted with `rediss://`, but they never turn verification off. |
/// | others that begin with `ssl` or `tls` | Refused, unless they are empty, turned off or a timeout. |
///
/// # Examples
/// Parse an address to learn what is wrong with it. The error never contains a password.
///
/// ```
/// use leasehold::Server;
///
/// let error = "redis://:pass/word@10.0.0.1/".parse::<Server>().unwrap_err();
/// assert!(error.to_string().contains("percent-encoded"));
/// ```
#[derive(Debug, Clone)]
pub struct Server(ServerInput);

#[derive(Clone)]
enum ServerInput {
    Url(String),
    Client(Box<ConnectionInfo>),
}

/// Prints a placeholder, because the address may contain a password (I19).
impl std::fmt::Debug for ServerInput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

impl Server {
    /// The same server with certificates of your own, in PEM format: the authorities to trust in place of the system's,
    /// a certificate to show to the server, or both. They replace any that the server had.
    ///
    /// This accepts what editors and environment variables make of PEM: byte order marks, UTF-16, indented lines, and
    /// `\n` in place of line breaks.
    ///
    /// rustls refuses some certificates that OpenSSL accepts, even if you trust them: those of X.509 version 1, those
    /// without a `subjectAltName`, and those marked `CA:TRUE`. A plain `openssl req -x509` creates such a certificate. The
    /// error of `connect` then names the flaw, and shows a command that creates a valid one.
    ///
    /// # Errors
    /// [`ConfigError`] if the address is not valid or does not use TLS, if there is no certificate or key where one is
    /// expected, or if the key is encrypted. Its [`setting`](ConfigError::setting) is `"address"`, `"root_cert"`,
    /// `"client_cert"` or `"client_key"`.
    #[cfg(feature = "tokio-rustls-comp")]
    pub fn with_certificates(
        self,
        certificates: &redis::TlsCertificates,
    ) -> Result<Self, ConfigError> {
        certificates::add(self.settings()?, certificates).map(Self::of)
    }

    /// For the command: reads what [`sentinel_builder`](super::Session::sentinel_builder) takes as the master.
    #[doc(hidden)]
    pub fn parse_master(name_or_address: &str) -> Result<Self, ConfigError> {
        Self::from(name_or_address).master().settings().map(Self::of)
    }

    /// Interprets the input as a master that sentinels monitor, which may be given by its name alone.
    pub(super) fn master(self) -> Self {
        match &self.0 {
            ServerInput::Url(text) => url::of_master(text).into(),
            ServerInput::Client(_) => self,
        }
    }

    /// The settings for connecting to this server.
    pub(super) fn read(self) -> Result<ConnectionInfo, ConnectError> {
        // Users match on `ConnectError::Url`, so it remains the error for a refused address that redis-rs can't parse.
        let is_malformed = matches!(&self.0, ServerInput::Url(text) if unquoted(text).into_connection_info().is_err());
        self.settings().map_err(|error| if is_malformed { ConnectError::Url } else { error.into() })
    }

    pub(super) fn read_all(
        servers: impl IntoIterator<Item = impl Into<Self>>,
    ) -> Result<Vec<ConnectionInfo>, ConnectError> {
        servers.into_iter().map(|server| server.into().read()).collect()
    }

    fn of(settings: ConnectionInfo) -> Self {
        Self(ServerInput::Client(Box::new(settings)))
    }

    fn settings(self) -> Result<ConnectionInfo, ConfigError> {
        match self.0 {
            ServerInput::Url(text) => url::read(&text),
            ServerInput::Client(settings) => Ok(*settings),
        }
    }
}

/// Reads an address at once, and names the cause if it is not valid.
impl FromStr for Server {
    type Err = ConfigError;

    fn from_str(url: &str) -> Result<Self, ConfigError> {
        url::read(url).map(Self::of)
    }
}

impl From<&str> for Server {
    fn from(url: &str) -> Self {
        Self(ServerInput::Url(url.to_owned()))
    }
}

impl From<&&str> for Server {
    fn from(url: &&str) -> Self {
        (*url).into()
    }
}

impl From<&String> for Server {
    fn from(url: &String) -> Self {
        url.as_str().into()
    }
}

impl From<String> for Server {
    fn from(url: String) -> Self {
        Self(ServerInput::Url(url))
    }
}

impl From<&Client> for Server {
    fn from(client: &Client) -> Self {
        Self::of(client.get_connection_info().clone())
    }
}

impl IntoConnectionInfo for Server {
    fn into_connection_info(self) -> RedisResult<ConnectionInfo> {
        let invalid = |cause| (ErrorKind::InvalidClientConfig, "invalid address", cause).into();
        self.settings().map_err(|error| invalid(error.to_string()))
    }
}
