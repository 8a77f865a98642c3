//! One connection through the proxy, with a socket to the client and one to the server.
//!
//! Each direction has two threads. The reader splits the stream into values and decides what happens to each. The
//! writer sends each value when it is due. Because they are separate, a delayed value does not block the next read.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use super::resp::{first_word, value_len, word_count};
use super::{BlackHole, Faults, Shared};

#[derive(Debug)]
pub(super) struct Link {
    client: TcpStream,
    server: TcpStream,
    shared: Arc<Shared>,
    /// The replies that the server still has to send, in this order.
    awaited: Mutex<VecDeque<Awaited>>,
}

/// A reply that is still to come.
#[derive(Debug)]
struct Awaited {
    fate: Fate,
    /// How many pushes the server sends instead of a reply. A successful SUBSCRIBE or UNSUBSCRIBE gets one per channel.
    confirmations: usize,
}

/// The fate of a value from the server.
#[derive(Clone, Debug)]
enum Fate {
    Arrives,
    /// This value and everything after it are dropped. Otherwise the client would take the next reply for this one.
    Lost,
    ReplacedBy(String),
    /// The connection is closed before the value arrives, even if the server answers immediately.
    Outrun,
}

/// A command on its way to the server.
struct Request {
    due: Instant,
    bytes: Vec<u8>,
    awaited: Awaited,
    then_cut: bool,
}

/// A reply or push on its way to the client.
struct Answer {
    due: Instant,
    bytes: Vec<u8>,
}

impl Link {
    /// Connects to the server. No data is forwarded before [`start`](Self::start).
    pub(super) fn connect(client: TcpStream, shared: &Arc<Shared>) -> io::Result<Arc<Self>> {
        let server = TcpStream::connect(shared.upstream)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (shared, awaited) = (Arc::clone(shared), Mutex::default());
        Ok(Arc::new(Self { client, server, shared, awaited }))
    }

    /// Starts the threads. They end with the connection.
    pub(super) fn start(self: &Arc<Self>) {
        let (requests_in, requests_out) = channel();
        let (answers_in, answers_out) = channel();
        self.spawn(move |link| link.read_requests(&requests_in));
        self.spawn(move |link| link.write_requests(requests_out));
        self.spawn(move |link| link.read_answers(&answers_in));
        self.spawn(move |link| link.write_answers(answers_out));
    }

    /// Closes both sockets, which ends the threads.
    pub(super) fn close(&self) {
        // An error means that the socket is already closed.
        self.client.shutdown(Shutdown::Both).ok();
        self.server.shutdown(Shutdown::Both).ok();
    }

    fn spawn(self: &Arc<Self>, task: impl FnOnce(&Self) + Send + 'static) {
        let link = Arc::clone(self);
        thread::spawn(move || task(&link));
    }

    // ---- client to server ----

    fn read_requests(&self, requests: &Sender<Request>) {
        each_value(&self.client, |command| {
            requests.send(self.request(command)).ok();
        });
    }

    /// Decides the fate of a command.
    fn request(&self, command: &[u8]) -> Request {
        let name = first_word(command);
        let confirmations =
            if name.ends_with("subscribe") { (word_count(command) - 1).max(1) } else { 0 };
        let imitation = self.shared.state().imitation.clone();
        let translated = imitation.map_or_else(|| Ok(command.to_vec()), |it| it.translate(command));
        let mut state = self.shared.state();
        let (bytes, fate) = match (translated, state.faults.fate_of_reply(command)) {
            (Ok(bytes), fate) => (bytes, fate),
            // The server answers something else, so that the proxy's own reply has its place among the others.
            (Err(reply), _) => (b"PING\r\n".to_vec(), Fate::ReplacedBy(format!("{reply}\r\n"))),
        };
        let then_cut = state.faults.cut_after_request.selects(command);
        let fate = if then_cut { Fate::Outrun } else { fate };
        Request {
            due: Instant::now() + state.faults.delay,
            bytes,
            awaited: Awaited { fate, confirmations },
            then_cut,
        }
    }

    fn write_requests(&self, requests: Receiver<Request>) {
        let mut queue = Queue::of(requests);
        let mut lost = false;
        while let Some(batch) = queue.next_due(|request| request.due) {
            lost |= self.feed_black_hole();
            if !lost && !self.send(batch) {
                break;
            }
        }
        // Only close the sending half: the server still has to answer earlier commands. If its replies were not read,
        // TCP would reset the connection instead of closing it.
        self.shared.wait_for_end_of_black_hole();
        self.server.shutdown(Shutdown::Write).ok();
    }

    /// Sends commands to the server. Returns `false` if the connection has ended.
    fn send(&self, mut batch: Vec<Request>) -> bool {
        let cut = batch.iter().position(|request| request.then_cut);
        batch.truncate(cut.map_or(batch.len(), |at| at + 1));
        let bytes: Vec<_> = batch.iter().flat_map(|request| &request.bytes).copied().collect();
        // Do this before sending, because the reply looks for its entry.
        let awaited = batch.into_iter().map(|request| request.awaited);
        self.awaited.lock().expect("no panic inside").extend(awaited);
        let sent = (&self.server).write_all(&bytes).is_ok();
        if cut.is_some() {
            self.client.shutdown(Shutdown::Both).ok();
        }
        sent && cut.is_none()
    }

    // ---- server to client ----

    fn read_answers(&self, answers: &Sender<Answer>) {
        let mut silent = false;
        each_value(&self.server, |value| {
            let bytes = match self.fate(value) {
                Fate::Arrives => value.to_vec(),
                Fate::ReplacedBy(reply) => reply.into_bytes(),
                Fate::Outrun => {
                    silent = true;
                    return;
                }
                Fate::Lost => {
                    silent = true;
                    self.shared.state().counts.replies_dropped += 1;
                    return;
                }
            };
            if !silent {
                let due = Instant::now() + self.shared.state().faults.delay;
                answers.send(Answer { due, bytes }).ok();
            }
        });
    }

    fn fate(&self, value: &[u8]) -> Fate {
        if value.first() != Some(&b'>') {
            return self.fate_of_reply();
        }
        match first_word(value).as_str() {
            kind if kind.ends_with("subscribe") => self.fate_of_confirmation(),
            _ => Fate::Arrives,
        }
    }

    fn fate_of_reply(&self) -> Fate {
        let awaited = self.awaited.lock().expect("no panic inside").pop_front();
        awaited.map_or(Fate::Arrives, |awaited| awaited.fate)
    }

    /// The server also sends a confirmation without a request, when a slot moves away. Then none is awaited.
    fn fate_of_confirmation(&self) -> Fate {
        let mut awaited = self.awaited.lock().expect("no panic inside");
        let Some(first) = awaited.front_mut().filter(|first| first.confirmations > 0) else {
            return Fate::Arrives;
        };
        let fate = first.fate.clone();
        first.confirmations -= 1;
        if first.confirmations == 0 {
            awaited.pop_front();
        }
        fate
    }

    fn write_answers(&self, answers: Receiver<Answer>) {
        let mut queue = Queue::of(answers);
        let mut lost = false;
        while let Some(batch) = queue.next_due(|answer| answer.due) {
            lost |= self.feed_black_hole();
            let bytes: Vec<_> = batch.iter().flat_map(|answer| &answer.bytes).copied().collect();
            if !lost && (&self.client).write_all(&bytes).is_err() {
                break;
            }
        }
        self.shared.wait_for_end_of_black_hole();
        self.client.shutdown(Shutdown::Both).ok();
    }

    /// Returns whether a black hole swallows the data that is due now.
    fn feed_black_hole(&self) -> bool {
        let hole = &mut self.shared.state().faults.black_hole;
        if *hole == BlackHole::Empty {
            *hole = BlackHole::Fed;
        }
        *hole == BlackHole::Fed
    }
}

impl Faults {
    fn fate_of_reply(&mut self, command: &[u8]) -> Fate {
        let (replaced, reply) = &mut self.replace_replies;
        // Every fault has to count every command, whatever the other faults do.
        match (self.drop_replies.selects(command), replaced.selects(command)) {
            (true, _) => Fate::Lost,
            (false, true) => Fate::ReplacedBy(format!("{reply}\r\n")),
            (false, false) => Fate::Arrives,
        }
    }
}

/// Calls `task` for each complete value of a stream, until the stream ends.
fn each_value(mut stream: &TcpStream, mut task: impl FnMut(&[u8])) {
    let mut chunk = vec![0; 64 * 1024];
    let mut bytes = Vec::new();
    while let Ok(read @ 1..) = stream.read(&mut chunk) {
        bytes.extend_from_slice(&chunk[..read]);
        let mut begin = 0;
        while let Some(length) = value_len(&bytes[begin..]) {
            task(&bytes[begin..begin + length]);
            begin += length;
        }
        bytes.drain(..begin);
    }
}

/// A queue whose values are delayed until they are due.
struct Queue<T> {
    values: Receiver<T>,
    ahead: Option<T>,
}

impl<T> Queue<T> {
    fn of(values: Receiver<T>) -> Self {
        Self { values, ahead: None }
    }

    /// Waits until the first value is due, and returns it together with all others that are due. That way, values that
    /// arrived in one packet also leave in one. Returns `None` when the stream has ended.
    fn next_due(&mut self, due: impl Fn(&T) -> Instant) -> Option<Vec<T>> {
        let first = self.ahead.take().or_else(|| self.values.recv().ok())?;
        thread::sleep(due(&first).saturating_duration_since(Instant::now()));
        let mut batch = vec![first];
        let now = Instant::now();
        while let Ok(value) = self.values.try_recv() {
            if due(&value) > now {
                self.ahead = Some(value);
                break;
            }
            batch.push(value);
        }
        Some(batch)
    }
}
