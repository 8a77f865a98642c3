//! The address by which a session identifies a server, and its conversion from redirects and to connection settings.

use std::fmt;
use std::sync::Arc;

use redis::{ConnectionAddr, ConnectionInfo};

/// The address of a server: `host:port`, or the path of a socket. Empty if the server is unknown.
///
/// A discovered sentinel is `id@host:port`. So it is never mistaken for a master, whose credentials it must not get,
/// and shares no connection with another server at its address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Address(Arc<str>);

impl Address {
    pub(super) fn new(host: &str, port: u16) -> Self {
        Self(format!("{host}:{port}").into())
    }

    /// The server that these settings connect to.
    pub(super) fn of(server: &ConnectionInfo) -> Self {
        Self(server.addr().to_string().into())
    }

    /// Reads the address that `server` redirects to. Without a host it is another port of the same host. The host
    /// `?` stands for an unknown one.
    pub(super) fn redirected(to: &str, server: &Self) -> Self {
        let to = Self(to.into());
        match (to.host_and_port(), server.host_and_port()) {
            (Some(("", port)), Some((host, _))) => Self::new(host, port),
            (Some(("?", _)), _) => Self::default(),
            _ => to,
        }
    }

    /// The sentinel with this id at this address.
    pub(super) fn of_sentinel(&self, id: &str) -> Self {
        Self(format!("{id}@{self}").into())
    }

    /// The id and the plain address of a learned sentinel.
    pub(super) fn as_sentinel(&self) -> Option<(&str, Self)> {
        self.0.split_once('@').map(|(id, address)| (id, Self(address.into())))
    }

    pub(super) fn is_unknown(&self) -> bool {
        self.0.is_empty()
    }

    /// `None` for a socket. The host may be an IPv6 address, which contains colons.
    pub(super) fn host_and_port(&self) -> Option<(&str, u16)> {
        let (host, port) = self.0.rsplit_once(':')?;
        Some((host, port.parse().ok()?))
    }

    /// The settings for connecting to this address: user, database, encryption and certificates are those of
    /// `template`.
    pub(super) fn connection_info(&self, template: &ConnectionInfo) -> Option<ConnectionInfo> {
        let (host, port) = self.host_and_port()?;
        let host = host.to_owned();
        let address = if let ConnectionAddr::TcpTls { insecure, tls_params, .. } = template.addr() {
            let insecure = *insecure;
            let tls_params = tls_params.clone();
            ConnectionAddr::TcpTls { host, port, insecure, tls_params }
        } else {
            ConnectionAddr::Tcp(host, port)
        };
        Some(template.clone().set_addr(address))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_without_host_stays_on_the_host() {
        let redirected =
            |to: &str, server| Address::redirected(to, &Address::new(server, 7000)).to_string();
        assert_eq!(redirected(":7001", "10.0.0.1"), "10.0.0.1:7001");
        assert_eq!(redirected("10.0.0.2:7001", "10.0.0.1"), "10.0.0.2:7001");
        assert_eq!(redirected(":7001", "::1"), "::1:7001");
        assert_eq!(redirected("::2:7001", "::1"), "::2:7001");
    }

    #[test]
    fn redirect_to_a_question_mark_leads_nowhere() {
        assert_eq!(Address::redirected("?:7001", &Address::new("a", 7000)), Address::default());
    }
}
