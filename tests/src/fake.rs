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
    /// New connections go to these in turn. Empty once the switch is dropped.
    targets: Arc<Mutex<Vec<SocketAddr>>>,
    silence: Arc<Silence>,
}

#[derive(Debug, Default)]
struct Silence {
    is_on: AtomicBool,
    has_fired: AtomicBool,
}

impl Switch {
    /// An address for this server.
    #[must_use]
    pub fn to(server: &Server) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let addr = listener.local_addr().expect("a bound socket");
        let targets = Arc::new(Mutex::new(vec![server.addr()]));
        let silence = Arc::<Silence>::default();
        let (current, shared) = (Arc::clone(&targets), Arc::clone(&silence));
        thread::spawn(move || {
            for (number, client) in listener.incoming().flatten().enumerate() {
                let target =
                    current.lock().expect("no panic inside").iter().copied().cycle().nth(number);
                let Some(target) = target else { return };
                // If the server is down, the client's socket is dropped, which closes the connection.
                if let Ok(server) = TcpStream::connect(target) {
                    relay(&client, &server, shared.clone());
                    relay(&server, &client, shared.clone());
                }
            }
        });
        Self { addr, targets, silence }
    }

    /// Directs new connections to this server.
    pub fn switch_to(&self, server: &Server) {
        self.balance_over(&[server]);
    }

    /// Directs new connections to these servers in turn, as a load balancer does.
    pub fn balance_over(&self, servers: &[&Server]) {
        *self.targets.lock().expect("no panic inside") =
            servers.iter().map(|it| it.addr()).collect();
    }

    /// From now on, all data is dropped, and neither side learns when the other one closes. The test fails if
    /// neither happens before the switch is dropped.
    pub fn fall_silent(&self) {
        self.silence.is_on.store(true, Ordering::Relaxed);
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
        self.balance_over(&[]);
        // Connect once, so that the accepting thread notices the change and ends.
        TcpStream::connect(self.addr).ok();
        if self.silence.is_on.load(Ordering::Relaxed) && !thread::panicking() {
            assert!(self.silence.has_fired.load(Ordering::Relaxed), "the silence hid nothing");
        }
    }
}

impl Silence {
    /// Returns whether it hides what has just happened on a connection.
    fn hides(&self) -> bool {
        let is_on = self.is_on.load(Ordering::Relaxed);
        self.has_fired.fetch_or(is_on, Ordering::Relaxed);
        is_on
    }
}

/// Forwards the data of one direction until it ends, then closes both connections.
fn relay(from: &TcpStream, to: &TcpStream, silence: Arc<Silence>) {
    let mut from = from.try_clone().expect("a socket");
    let mut to = to.try_clone().expect("a socket");
    to.set_nodelay(true).expect("a socket");
    thread::spawn(move || {
        let mut chunk = [0; 16 * 1024];
        while let Ok(read @ 1..) = from.read(&mut chunk) {
            if !silence.hides() && to.write_all(&chunk[..read]).is_err() {
                break;
            }
        }
        if !silence.hides() {
            from.shutdown(Shutdown::Both).ok();
            to.shutdown(Shutdown::Both).ok();
        }
    });
}
