//! How a session reaches a server: at which address, and with which credentials.

use std::sync::Arc;
use std::time::Duration;

use redis::{ConnectionAddr, ConnectionInfo};

use super::address::Address;
#[cfg(feature = "token-based-authentication")]
use super::credentials::Credentials;
use super::identity::IdentityCheck;
use super::resolver::Resolver;
use super::slow_handshakes::{EXTENDED_TIMEOUT, SlowHandshakes};
use crate::shield::shielded;

/// Returns the host and port at which a server with the announced host and port is reached.
type Mapping = dyn Fn(&str, u16) -> (String, u16) + Send + Sync;

/// Everything that is needed to connect to one server.
pub(super) struct Endpoint {
    pub(super) info: ConnectionInfo,
    pub(super) identity: Option<IdentityCheck>,
    pub(super) resolver: Arc<Resolver>,
    /// `None` for sentinels, and without TLS.
    pub(super) slow_handshakes: Option<Arc<SlowHandshakes>>,
    /// Rotating credentials, which override the user and password in `info`.
    #[cfg(feature = "token-based-authentication")]
    pub(super) credentials: Option<Credentials>,
}

impl Endpoint {
    /// The time for a connection: the `usual` one, unless a series of slow handshakes has extended it.
    pub(super) fn connect_timeout(&self, usual: Duration) -> Duration {
        match &self.slow_handshakes {
            Some(slow) if slow.is_extended(&Address::of(&self.info)) => usual.max(EXTENDED_TIMEOUT),
            Some(_) | None => usual,
        }
    }

    /// The settings for a connection that cannot follow changes of the credentials.
    pub(super) fn with_current_credentials(&self) -> ConnectionInfo {
        #[cfg(feature = "token-based-authentication")]
        if let Some(login) = self.credentials.as_ref().map(Credentials::current) {
            let settings = self.info.redis_settings().clone();
            let settings = settings.set_username(login.username()).set_password(login.password());
            return self.info.clone().set_redis_settings(settings);
        }
        self.info.clone()
    }
}

/// The options of a session that turn addresses into endpoints.
#[derive(Default)]
pub(crate) struct Access {
    pub(crate) mapping: Option<Box<Mapping>>,
    resolver: Arc<Resolver>,
    slow_handshakes: Arc<SlowHandshakes>,
    #[cfg(feature = "token-based-authentication")]
    pub(crate) of_masters: Option<Credentials>,
    #[cfg(feature = "token-based-authentication")]
    pub(crate) of_sentinels: Option<Credentials>,
}

impl Access {
    /// Waits until each provider has given credentials.
    #[cfg(feature = "token-based-authentication")]
    pub(crate) async fn first_credentials(&self) -> Result<(), crate::error::BackendError> {
        for credentials in self.of_masters.iter().chain(&self.of_sentinels) {
            credentials.first().await?;
        }
        Ok(())
    }

    pub(super) fn master(&self, info: ConnectionInfo) -> Endpoint {
        Endpoint {
            slow_handshakes: is_encrypted(&info).then(|| self.slow_handshakes.clone()),
            info,
            identity: None,
            resolver: self.resolver.clone(),
            #[cfg(feature = "token-based-authentication")]
            credentials: self.of_masters.clone(),
        }
    }

    pub(super) fn sentinel(&self, info: ConnectionInfo) -> Endpoint {
        Endpoint {
            slow_handshakes: None,
            info,
            identity: None,
            resolver: self.resolver.clone(),
            #[cfg(feature = "token-based-authentication")]
            credentials: self.of_sentinels.clone(),
        }
    }

    /// The connection settings for a server that a cluster or a sentinel has announced, after the user's address
    /// mapping. The session still identifies the server by its announced address.
    pub(super) fn announced(
        &self,
        server: &Address,
        template: &ConnectionInfo,
    ) -> Option<ConnectionInfo> {
        let (host, port) = server.host_and_port()?;
        let (host, port) = match &self.mapping {
            Some(mapping) => shielded(|| mapping(host, port))?,
            None => (host.to_owned(), port),
        };
        Address::new(&host, port).connection_info(template)
    }
}

pub(super) fn is_encrypted(server: &ConnectionInfo) -> bool {
    matches!(server.addr(), ConnectionAddr::TcpTls { .. })
}
