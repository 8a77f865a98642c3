//! One direction of a connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

use super::Delays;
use crate::log::Log;
use crate::shared::Shared;

/// Carries bytes in order, each write after a delay.
#[derive(Debug, Clone)]
pub(crate) struct Pipe {
    name: Arc<str>,
    log: Log,
    state: Shared<State>,
    delays: Shared<Delays>,
    /// The time that a packet takes without any fault.
    distance: Duration,
}

#[derive(Debug)]
struct State {
    packets: VecDeque<Packet>,
    /// The next packet arrives no earlier than this: after the previous packet, and after the end of a silence.
    not_before: Instant,
    /// An extra delay of every packet in this pipe.
    lag: Duration,
    /// The time when the reader notices that the pipe is closed.
    closes: Option<Instant>,
    reader: Option<Waker>,
}

#[derive(Debug)]
struct Packet {
    sent: Instant,
    arrives: Instant,
    bytes: Vec<u8>,
}

/// The result of a read.
#[derive(Debug)]
pub(crate) enum Read {
    /// Bytes, and when they were written.
    Bytes(Vec<u8>, Instant),
    /// No bytes have arrived. The reader has to try again at this time.
    Later(Instant),
    Closed,
}

impl Pipe {
    pub(super) fn new(name: &str, log: &Log, delays: &Shared<Delays>, distance: Duration) -> Self {
        let state = State {
            packets: VecDeque::new(),
            not_before: Instant::now(),
            lag: Duration::ZERO,
            closes: None,
            reader: None,
        };
        Self {
            name: name.into(),
            log: log.clone(),
            state: Shared::new(state),
            delays: delays.clone(),
            distance,
        }
    }

    /// Sends bytes. Those that are written to a closed pipe are lost without an error: a client notices a broken
    /// connection only when it reads.
    pub(crate) fn write(&self, bytes: &[u8]) {
        self.log.trace(format_args!("{}: {}", self.name, bytes.escape_ascii()));
        let delay = self.delays.lock().draw();
        let mut state = self.state.lock();
        let arrives = Instant::now() + self.distance + delay + state.lag;
        if state.closes.is_none() {
            state.not_before = state.not_before.max(arrives);
            let packet =
                Packet { sent: Instant::now(), arrives: state.not_before, bytes: bytes.to_vec() };
            state.packets.push_back(packet);
            state.wake_reader();
        }
    }

    /// Returns up to `limit` bytes that have arrived.
    pub(crate) fn poll_read(&self, limit: usize, context: &Context<'_>) -> Poll<Read> {
        let mut state = self.state.lock();
        state.reader = Some(context.waker().clone());
        let now = Instant::now();
        let Some(packet) = state.packets.front_mut() else {
            return match state.closes {
                None => Poll::Pending,
                Some(time) if time > now => Poll::Ready(Read::Later(time)),
                Some(_) => Poll::Ready(Read::Closed),
            };
        };
        if packet.arrives > now {
            return Poll::Ready(Read::Later(packet.arrives));
        }
        if packet.bytes.len() > limit {
            let rest = packet.bytes.split_off(limit);
            let bytes = std::mem::replace(&mut packet.bytes, rest);
            return Poll::Ready(Read::Bytes(bytes, packet.sent));
        }
        let packet = state.packets.pop_front().expect("the queue has a first packet");
        Poll::Ready(Read::Bytes(packet.bytes, packet.sent))
    }

    /// Closes the pipe. Packets on their way still arrive, and then the reader notices the end.
    pub(crate) fn close(&self) {
        self.log.trace(format_args!("{} closes", self.name));
        let mut state = self.state.lock();
        let last = state.not_before.max(Instant::now());
        state.closes.get_or_insert(last);
        state.wake_reader();
    }

    /// Closes the pipe at once. Packets on their way are lost.
    pub(crate) fn cut(&self) {
        let mut state = self.state.lock();
        state.packets.clear();
        state.closes = Some(Instant::now());
        state.wake_reader();
    }

    /// Holds all packets back until `time`, those on their way and new ones.
    pub(crate) fn silence_until(&self, time: Instant) {
        let mut state = self.state.lock();
        state.not_before = state.not_before.max(time);
        for packet in &mut state.packets {
            packet.arrives = packet.arrives.max(time);
        }
    }

    /// From now on, delays every packet by this time.
    pub(crate) fn delay(&self, lag: Duration) {
        self.state.lock().lag = lag;
    }

    /// Ends a silence or delay. Packets on their way arrive now.
    pub(crate) fn heal(&self) {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.not_before = now;
        state.lag = Duration::ZERO;
        state.closes = state.closes.map(|time| time.min(now));
        for packet in &mut state.packets {
            packet.arrives = now;
        }
        state.wake_reader();
    }
}

impl State {
    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}
