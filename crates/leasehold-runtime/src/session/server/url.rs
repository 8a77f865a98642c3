//! Parses a Redis URL. Tolerates the quotes and whitespace of pasted text, and explains common mistakes.
//!
//! redis-rs does the actual parsing. Before that, this module refuses ambiguous URLs, such as those in which an
//! unescaped character would turn part of the password into the host.
//!
//! I19: in a malformed URL, any part may belong to the password. So errors never quote the input.

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo, RedisError, parse_redis_url};

use super::parameters;
use crate::config_error::ConfigError;
use crate::unquoted::unquoted;

const ENCODE_PASSWORD: &str = "the password must be percent-encoded: write / as %2F, ? as %3F, # as %23, @ as %40 \
    and % as %25. So must any @ after the host";
const CONNECTION_STRING: &str = "this is a connection string: write host:port,password=…,ssl=True as \
    rediss://:password@host:port, or with redis:// if there is no TLS";
const SEVERAL_SERVERS: &str = "it contains a comma, but has to name one server";

/// The settings for connecting to the server at this address.
pub(super) fn read(text: &str) -> Result<ConnectionInfo, ConfigError> {
    let invalid = |cause: &str| ConfigError::of_address(cause);
    // URL parsers skip these characters anywhere, so the checks below have to skip them too.
    let text = &unquoted(text).replace(['\t', '\n', '\r'], "");
    let parts = Parts::of(text);
    if let Some(cause) = parts.ambiguity() {
        return Err(invalid(cause));
    }
    // redis-rs requires a host after a password, even for a Unix socket.
    let text = if parts.is_socket() && parts.authority.ends_with('@') {
        &format!("{}://{}localhost{}", parts.scheme, parts.authority, parts.rest)
    } else {
        text
    };
    let url = parse_redis_url(text).ok_or_else(|| invalid(parts.diagnose(text)))?;
    let settings =
        url.clone().into_connection_info().map_err(|error| invalid(explain_error(&error)))?;
    let mut given: Vec<_> = url.query_pairs().into_owned().collect();
    if parts.is_socket() {
        // redis-rs reads the credentials for a Unix socket only from the query parameters.
        let credentials =
            [("username", url.username()), ("password", url.password().unwrap_or(""))];
        for (name, value) in credentials.into_iter().filter(|_| url.password().is_some()) {
            given.push((name.to_owned(), decoded(value)));
        }
    }
    parameters::apply(with_decoded_host(settings), &given)
}

/// Returns the URL for a Sentinel master. `text` is the master's name, or a URL with or without a scheme.
pub(super) fn of_master(text: &str) -> String {
    let text = unquoted(text);
    if text.contains("://") {
        return text.to_owned();
    }
    let address = format!("redis://{text}");
    let has_password = text.rsplit_once('@').is_some_and(|(before, _)| before.contains(':'));
    let is_address = text.contains([':', '/', '?']) && (*address).into_connection_info().is_ok();
    if has_password || is_address {
        return address;
    }
    format!("redis://{}/", utf8_percent_encode(text, NON_ALPHANUMERIC))
}

/// An address, split as every parser of URLs splits it. The scheme is empty if there is no `://`.
struct Parts<'a> {
    scheme: String,
    /// User, password, host and port.
    authority: &'a str,
    /// Path, parameters and fragment.
    rest: &'a str,
}

impl<'a> Parts<'a> {
    fn of(text: &'a str) -> Self {
        let (scheme, text) = text.split_once("://").unwrap_or(("", text));
        let (authority, rest) = text.split_at(text.find(['/', '?', '#']).unwrap_or(text.len()));
        Self { scheme: scheme.to_ascii_lowercase(), authority, rest }
    }

    fn is_socket(&self) -> bool {
        matches!(&*self.scheme, "unix" | "redis+unix" | "valkey+unix")
    }

    fn is_tcp(&self) -> bool {
        matches!(&*self.scheme, "redis" | "rediss" | "valkey" | "valkeys")
    }

    fn host_and_port(&self) -> &'a str {
        self.authority.rsplit('@').next().unwrap_or_default()
    }

    /// Returns an error message if the apparent host may contain part of a password, or lists several servers. Such a
    /// host must be neither resolved nor printed.
    fn ambiguity(&self) -> Option<&'static str> {
        if !self.is_tcp() && !self.is_socket() {
            return None;
        }
        let host = self.host_and_port();
        let text = [self.authority, self.rest].concat();
        let may_have_password = self.is_tcp() || self.authority.contains(':');
        if self.is_tcp() && [",redis://", ",rediss://"].iter().any(|it| text.contains(it)) {
            Some(SEVERAL_SERVERS)
        } else if is_connection_string(self.authority) {
            Some(CONNECTION_STRING)
        } else if may_have_password && has_stray_at_sign(self.rest) {
            Some(ENCODE_PASSWORD)
        } else if host.contains('=') && host.contains([',', ';', '&']) {
            Some(CONNECTION_STRING)
        } else {
            host.contains(',').then_some(SEVERAL_SERVERS)
        }
    }

    /// Returns the error message for `text`, which `parse_redis_url` has rejected.
    fn diagnose(&self, text: &str) -> &'static str {
        let host = self.host_and_port();
        if text.is_empty() {
            "it is empty"
        } else if text.starts_with(['"', '\'', '`', '“', '‘']) {
            "it begins with a quote"
        } else if text.starts_with("redis-cli ") || text.starts_with("valkey-cli ") {
            "this is a command: give only its address, and begin it with rediss:// if the command has --tls"
        } else if self.scheme.contains("sentinel") {
            "sentinels have addresses that begin with redis://, and the master's name is given apart from them \
             (--sentinel NAME, or Session::sentinel_builder)"
        } else if self.scheme.contains("cluster") {
            "nodes of a cluster have addresses that begin with redis:// (--cluster, or Session::cluster_builder)"
        } else if is_connection_string(text) {
            CONNECTION_STRING
        } else if self.is_socket() {
            "a socket is written as redis+unix:///path"
        } else if !self.is_tcp() {
            "it must begin with redis://, with rediss:// for TLS, or with redis+unix:// for a socket"
        } else if !host.starts_with('[') && host.matches(':').count() > 1 {
            "an IPv6 address needs brackets, as in redis://[::1]:6379, and a password ends with @"
        } else if host.is_empty() || host.starts_with(':') {
            "it has no host"
        } else if host.rsplit_once(':').is_some_and(|(_, port)| is_bad_port(port)) {
            "the port must be a number up to 65535"
        } else {
            "the host is neither a name nor an IP address"
        }
    }
}

/// Whether `text` is a .NET connection string (`host:port,password=…`), as some hosting services display them.
fn is_connection_string(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    [",password=", ";password=", ",ssl="].iter().any(|option| text.contains(option))
}

fn is_bad_port(port: &str) -> bool {
    !port.ends_with(']') && port.parse::<u16>().is_err()
}

/// Whether an `@` after the host may be the end of a password that contains `/`, `?` or `#`. An `@` is legitimate there
/// only in the value of a parameter that takes a name, a password or a path.
fn has_stray_at_sign(rest: &str) -> bool {
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let is_explained =
        |pair: &str| pair.split_once('=').is_some_and(|(name, _)| parameters::takes_at_sign(name));
    let in_query = query.split('&').any(|pair| pair.contains('@') && !is_explained(pair));
    in_query || path.contains('@') || fragment.contains('@')
}

/// Translates an error of redis-rs into a fixed message, because the original text may quote the URL (I19).
fn explain_error(error: &RedisError) -> &'static str {
    const CAUSES: [(&str, &str); 9] = [
        ("this platform", "this platform has no Unix sockets"),
        ("database number", "the database must be a number, as in redis://host:port/1"),
        ("Missing hostname", "it has no host"),
        ("Missing path", "a socket is written as redis+unix:///path"),
        ("wildcard", "servers listen on 0.0.0.0 and ::, but clients need a host such as 127.0.0.1"),
        ("fragment", "only #insecure may follow it"),
        ("not valid UTF-8", "user and password must be percent-encoded UTF-8: write % as %25"),
        ("protocol version", "the parameter protocol must be resp2 or resp3"),
        ("feature is not enabled", "TLS needs the feature tokio-rustls-comp"),
    ];
    let text = error.to_string();
    let cause = CAUSES.iter().find(|(phrase, _)| text.contains(phrase));
    cause.map_or("the Redis client does not accept it", |(_, cause)| cause)
}

/// Percent-decodes the host. For a Sentinel master, the host is the master's name, which may contain any character.
fn with_decoded_host(settings: ConnectionInfo) -> ConnectionInfo {
    let mut address = settings.addr().clone();
    if let ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } = &mut address {
        *host = decoded(host);
    }
    settings.set_addr(address)
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
