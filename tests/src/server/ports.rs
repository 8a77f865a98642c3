//! Chooses the ports of servers.
//!
//! A killed server's port has to stay unused for a while: the server may restart, and its clients must not reach the server of
//! another test. Two test runs may overlap, so each process reserves blocks of ports, and uses each port of a block once.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// Linux picks the ports of outgoing connections from 32768 on, so a reconnecting client could get its own server's port there.
/// The port of the cluster bus, 10,000 higher, is below that too.
const PORTS: Range<u16> = 10_000..20_000;
const PORTS_PER_BLOCK: u16 = 50;
const MAX_RESERVED_BLOCKS: usize = 40;

/// A free port of 127.0.0.1.
pub fn free_port() -> u16 {
    static RESERVED: Mutex<VecDeque<Block>> = Mutex::new(VecDeque::new());
    crate::file_limit::raise(); // Every test with a server comes here first.
    let mut blocks = RESERVED.lock().expect("no panic inside");
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    loop {
        if let Some(port) = blocks.front_mut().and_then(|block| block.unused.find(is_free)) {
            return port;
        }
        blocks.push_front(Block::reserve());
        blocks.truncate(MAX_RESERVED_BLOCKS);
    }
}

struct Block {
    unused: Range<u16>,
    /// The UDP port with the block's first number is a lock, which ends with the process.
    _lock: UdpSocket,
}

impl Block {
    fn reserve() -> Self {
        let mut starts = Vec::from_iter(PORTS.step_by(PORTS_PER_BLOCK.into()));
        fastrand::shuffle(&mut starts);
        let try_reserve = |start: u16| {
            let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, start)).ok()?;
            Some(Self { unused: start..start + PORTS_PER_BLOCK, _lock: lock })
        };
        starts
            .into_iter()
            .find_map(try_reserve)
            .expect("a block of ports that no suite has reserved")
    }
}
