//! A proxy between clients and a server, with faults on demand. It can also imitate a hosted service.

mod link;
mod pick;
mod profile;
mod resp;

use std::mem::replace;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use redis::Client;
use redis::aio::MultiplexedConnection;

use crate::server::{Server, client_of};
use link::Link;
pub use pick::Pick;
use profile::Imitation;
pub use profile::Profile;

/// A TCP proxy in front of a [`Server`]. Its faults can be switched on and off while it runs.
///
/// The proxy recognises single commands, replies and RESP3 pushes, so a fault can affect exactly one of them. Clients
/// that speak RESP2 must send nothing once they have subscribed, because a message looks like a reply there. No client
/// may use MONITOR or CLIENT REPLY.
///
/// A fault has to fire. The test fails if it ends a fault, replaces it or drops the proxy before that. A [`Pick`] has
/// fired when it has selected its commands, and a black hole when it has swallowed data.
///
/// Each connection has its own threads, so it keeps working while a test blocks or pauses its runtime. Delays are exact
/// to about 0.1 ms (tokio's timers would round 0.5 ms up to 2 ms).
#[derive(Debug)]
pub struct FaultProxy {
    url: String,
    addr: SocketAddr,
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
}

impl FaultProxy {
    /// Starts a proxy without faults, on a free port.
    #[must_use]
    pub fn to(server: &Server) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let addr = listener.local_addr().expect("a bound socket");
        let shared = Arc::new(Shared::to(server.addr()));
        let acceptor = {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || accept(&listener, &shared))
        };
        Self { url: server.url_at(addr), addr, shared, acceptor: Some(acceptor) }
    }

    /// Starts a proxy that imitates a service.
    #[must_use]
    pub fn imitating(server: &Server, profile: Profile) -> Self {
        let proxy = Self::to(server);
        proxy.imitate(profile);
        proxy
    }

    /// From now on, the proxy imitates this service, also on open connections.
    pub fn imitate(&self, profile: Profile) {
        self.shared.state().imitation = Some(Arc::new(Imitation::new(profile, self.addr)));
    }

    /// From now on, the proxy hides nothing of its server.
    pub fn stop_imitating(&self) {
        self.shared.state().imitation = None;
    }

    /// The server's URL, with the proxy's address.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The proxy's address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// A client like [`Server::client`], which connects through the proxy.
    #[must_use]
    pub fn client(&self) -> Client {
        client_of(self.url.as_str())
    }

    /// A connection through the proxy, with the default timeouts of redis-rs (0.5 s for a reply).
    pub async fn connection(&self) -> MultiplexedConnection {
        self.client().get_multiplexed_async_connection().await.expect("a server that answers")
    }

    /// Delays all data by this time in each direction. The throughput stays the same.
    pub fn delay(&self, each_way: Duration) {
        self.shared.state().faults.delay = each_way;
    }

    /// Drops the replies to these commands. The commands run on the server, and the connection stays open.
    ///
    /// Everything that the server sends later on the same connection is dropped too, because TCP never skips data. To
    /// fail a single command, use [`FaultProxy::replace_replies`].
    #[track_caller]
    pub fn drop_replies(&self, of: Pick) {
        let earlier = replace(&mut self.shared.state().faults.drop_replies, of);
        assert_fired(&earlier);
    }

    /// Replaces the replies to these commands with this line, such as `-LOADING busy`. The commands still run on the
    /// server.
    #[track_caller]
    pub fn replace_replies(&self, of: Pick, line: &str) {
        let fault = (of, line.to_owned());
        let (earlier, _) = replace(&mut self.shared.state().faults.replace_replies, fault);
        assert_fired(&earlier);
    }

    /// Closes the connection after each of these commands. The commands run on the server, but the client gets no
    /// reply.
    #[track_caller]
    pub fn cut_after_request(&self, of: Pick) {
        let earlier = replace(&mut self.shared.state().faults.cut_after_request, of);
        assert_fired(&earlier);
    }

    /// Drops all data in both directions. Connections seem to stay open, even if the other side closes them.
    ///
    /// After this fault, a connection that has lost data stays silent in that direction, because TCP never skips data.
    /// Other connections and new ones work again.
    #[track_caller]
    pub fn black_hole(&self, on: bool) {
        let hole = if on { BlackHole::Empty } else { BlackHole::Off };
        let earlier = replace(&mut self.shared.state().faults.black_hole, hole);
        self.shared.changed.notify_all();
        assert!(earlier != BlackHole::Empty, "the black hole never swallowed any data");
    }

    /// Whether the present black hole has swallowed any data.
    #[must_use]
    pub fn has_swallowed_data(&self) -> bool {
        self.shared.state().faults.black_hole == BlackHole::Fed
    }

    /// Closes all connections that are open now.
    #[track_caller]
    pub fn cut(&self) {
        let links = self.shared.links();
        assert!(!links.is_empty(), "there is no connection to close");
        links.iter().for_each(|link| link.close());
    }

    /// How many replies were lost by [`FaultProxy::drop_replies`].
    #[must_use]
    pub fn replies_dropped(&self) -> u64 {
        self.shared.state().counts.replies_dropped
    }

    /// How many connections clients have opened.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.shared.state().counts.connections
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        self.shared.state().stopping = true;
        self.shared.changed.notify_all();
        // Connect once, so that the accepting thread notices `stopping` and ends.
        TcpStream::connect(self.addr).ok();
        if let Some(acceptor) = self.acceptor.take() {
            acceptor.join().ok();
        }
        // The accepting thread has ended, so no connection can be missed.
        self.shared.links().iter().for_each(|link| link.close());
        if !std::thread::panicking() {
            // Ending a fault checks that it has fired.
            self.drop_replies(Pick::none());
            self.replace_replies(Pick::none(), "");
            self.cut_after_request(Pick::none());
            self.black_hole(false);
        }
    }
}

#[track_caller]
fn assert_fired(fault: &Pick) {
    assert!(fault.has_fired(), "a fault never fired: {fault:?}");
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    for client in listener.incoming().flatten() {
        if shared.state().stopping {
            return;
        }
        // If the server is down, the client's socket is dropped, which closes the connection.
        if let Ok(link) = Link::connect(client, shared) {
            shared.enter(&link);
            link.start();
        }
    }
}

/// The state that all connections of a proxy share.
#[derive(Debug)]
struct Shared {
    upstream: SocketAddr,
    state: Mutex<State>,
    /// Notified when a black hole ends or the proxy stops.
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    faults: Faults,
    imitation: Option<Arc<Imitation>>,
    counts: Counts,
    links: Vec<Weak<Link>>,
    stopping: bool,
}

#[derive(Debug)]
struct Faults {
    delay: Duration,
    drop_replies: Pick,
    replace_replies: (Pick, String),
    cut_after_request: Pick,
    black_hole: BlackHole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlackHole {
    Off,
    /// It is on, but no data has come yet.
    Empty,
    /// It is on, and has swallowed data.
    Fed,
}

#[derive(Debug, Default)]
struct Counts {
    replies_dropped: u64,
    connections: u64,
}

impl Shared {
    fn to(upstream: SocketAddr) -> Self {
        let faults = Faults {
            delay: Duration::ZERO,
            drop_replies: Pick::none(),
            replace_replies: (Pick::none(), String::new()),
            cut_after_request: Pick::none(),
            black_hole: BlackHole::Off,
        };
        let counts = Counts::default();
        let state = State { faults, imitation: None, counts, links: Vec::new(), stopping: false };
        Self { upstream, state: Mutex::new(state), changed: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic inside")
    }

    fn enter(&self, link: &Arc<Link>) {
        let mut state = self.state();
        state.counts.connections += 1;
        state.links.retain(|link| link.strong_count() > 0);
        state.links.push(Arc::downgrade(link));
    }

    fn links(&self) -> Vec<Arc<Link>> {
        self.state().links.iter().filter_map(Weak::upgrade).collect()
    }

    fn wait_for_end_of_black_hole(&self) {
        let state = self.state();
        let is_active =
            |state: &mut State| state.faults.black_hole != BlackHole::Off && !state.stopping;
        drop(self.changed.wait_while(state, is_active).expect("no panic inside"));
    }
}
