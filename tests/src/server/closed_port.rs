//! The address of a server that cannot be reached.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// A port of 127.0.0.1 that refuses every connection. It is bound but does not listen, so no other process can take it
/// until this is dropped.
#[derive(Debug)]
pub struct ClosedPort(TcpSocket);

impl ClosedPort {
    /// Reserves a free port. This needs no runtime.
    #[must_use]
    pub fn reserve() -> Self {
        // The listeners of `std` always listen. They also set SO_REUSEADDR, which would let others bind the same port.
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
        Self(socket)
    }

    /// Its address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.0.local_addr().expect("a bound socket")
    }

    /// Its address as the URL of a Redis server.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://{}/", self.addr())
    }
}
