//! An address whose server can be exchanged.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::Server;

/// An address whose server can be exchanged, as in a failover. Open connections stay with the old server, and new ones
/// reach the new server.
#[derive(Debug)]
pub struct Switch {
    addr: SocketAddr,
    target: Arc<Mutex<Option<SocketAddr>>>,
    is_silent: Arc<AtomicBool>,
}

impl Switch {
    /// An address for this server.
    #[must_use]
    pub fn to(server: &Server) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let addr = listener.local_addr().expect("a bound socket");
        let target = Arc::new(Mutex::new(Some(server.addr())));
        let is_silent = Arc::<AtomicBool>::default();
        let (current, silence) = (Arc::clone(&target), Arc::clone(&is_silent));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let target = *current.lock().expect("no panic inside");
                let Some(target) = target else { return };
                // If the server is down, the client's socket is dropped, which closes the connection.
                if let Ok(server) = TcpStream::connect(target) {
                    relay(&client, &server, silence.clone());
                    relay(&server, &client, silence.clone());
                }
            }
        });
        Self { addr, target, is_silent }
    }

    /// Directs new connections to this server.
    pub fn switch_to(&self, server: &Server) {
        *self.target.lock().expect("no panic inside") = Some(server.addr());
    }

    /// From now on, all data is dropped, and neither side learns when the other one closes.
    pub fn fall_silent(&self) {
        self.is_silent.store(true, Ordering::Relaxed);
    }

    /// Its port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.addr.port()
    }

    /// Its URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://{}/", self.addr)
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        *self.target.lock().expect("no panic inside") = None;
        // Connect once, so that the accepting thread notices the change and ends.
        TcpStream::connect(self.addr).ok();
    }
}

/// Forwards the data of one direction until it ends, then closes both connections.
fn relay(from: &TcpStream, to: &TcpStream, is_silent: Arc<AtomicBool>) {
    let mut from = from.try_clone().expect("a socket");
    let mut to = to.try_clone().expect("a socket");
    to.set_nodelay(true).expect("a socket");
    thread::spawn(move || {
        let mut chunk = [0; 16 * 1024];
        while let Ok(read @ 1..) = from.read(&mut chunk) {
            if !is_silent.load(Ordering::Relaxed) && to.write_all(&chunk[..read]).is_err() {
                break;
            }
        }
        if !is_silent.load(Ordering::Relaxed) {
            from.shutdown(Shutdown::Both).ok();
            to.shutdown(Shutdown::Both).ok();
        }
    });
}
