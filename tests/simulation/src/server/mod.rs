//! A simulated server: the in-memory Redis of `leasehold-testing` with connections, a clock and faults.

mod calls;
mod clock;
mod cost;
mod faults;
mod injected;
mod links;
mod peers;
mod relay;
mod role;
mod slots;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use leasehold_testing::{ConnectionId, Output, Snapshot};
use tokio::time::{Instant, sleep_until};

use crate::bugs::ScriptBug;
use crate::network::{Connection, Link};
use crate::shared::Shared;
pub(crate) use calls::Call;
use clock::Clock;
use cost::Cost;
use injected::{Fault, Injected};
pub use links::Address;
pub(crate) use role::Role;
use role::{Membership, Wait};
pub(crate) use slots::{Slots, slot_of};
pub(crate) use view::View;

/// The port that servers announce. The network looks only at the host.
const PORT: u16 = 6379;

/// How the server loses the reply to a script that it has run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The connection breaks.
    Break,
    /// The connection stays open, but nothing arrives from the server any more.
    Silence,
}

/// A simulated Redis server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server(Shared<State>);

#[derive(Debug)]
struct State {
    redis: leasehold_testing::Server,
    run_id: u64,
    /// The replication id that its latest promotion has ended, and the data that it had then.
    promotion: Option<(u64, Snapshot)>,
    clock: Shared<Clock>,
    membership: Membership,
    links: BTreeMap<ConnectionId, Link>,
    /// The server accepts no connections before this time.
    down_until: Instant,
    /// It runs nothing before this time.
    frozen_until: Instant,
    /// It is at its `maxmemory` before this time.
    full_until: Instant,
    /// It has room for a write, but not for a subscriber, before this time.
    nearly_full_until: Instant,
    /// Processes whose connections are silent, and the end of the silence. New connections are silent too.
    silent: BTreeMap<String, Instant>,
    /// Processes that get no reply to their next script.
    unanswered: BTreeMap<String, Loss>,
    /// Processes that do not get the next message that is published to them.
    missing_message: BTreeSet<String>,
    /// The line that answers all scripts.
    script_reply: Option<String>,
    injected: Injected,
    cost: Cost,
    /// When the server has finished the work that it has begun.
    busy_until: Instant,
    random: fastrand::Rng,
    losses_per_mille: u32,
    commands: u64,
    accepted: u64,
    longest_command: usize,
    recording: Option<Vec<u8>>,
    observer: Option<Observer<Changed>>,
    call_observer: Option<Observer<Called>>,
    script_observer: Option<Observer<Missed>>,
}

/// A function of the checker.
struct Observer<F: ?Sized>(Arc<F>);

/// A time that is longer than any simulation.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// Gets the time of the server after each change.
type Changed = dyn Fn(Duration) + Send + Sync;
type Called = dyn Fn(&Call<'_>) + Send + Sync;
/// Gets the name of the process that has called.
type Missed = dyn Fn(&str) + Send + Sync;

impl<F: ?Sized> std::fmt::Debug for Observer<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Observer")
    }
}

impl Server {
    pub(crate) fn new(host: &str, seed: u64) -> Self {
        let mut redis = leasehold_testing::Server::with_seed(seed);
        let run_id = host.bytes().map(u64::from).sum::<u64>() << 32;
        redis.set_run_id(run_id);
        Self(Shared::new(State {
            redis,
            run_id,
            promotion: None,
            clock: Shared::new(Clock::new()),
            membership: Membership::new(host),
            links: BTreeMap::new(),
            down_until: Instant::now(),
            frozen_until: Instant::now(),
            full_until: Instant::now(),
            nearly_full_until: Instant::now(),
            silent: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            missing_message: BTreeSet::new(),
            script_reply: None,
            injected: Injected::default(),
            cost: Cost::default(),
            busy_until: Instant::now(),
            random: fastrand::Rng::with_seed(seed),
            losses_per_mille: 0,
            commands: 0,
            accepted: 0,
            longest_command: 0,
            recording: None,
            observer: None,
            call_observer: None,
            script_observer: None,
        }))
    }

    /// Calls a function with the time whenever a command or a fault has changed the data.
    pub(crate) fn after_each_change(&self, observe: impl Fn(Duration) + Send + Sync + 'static) {
        self.0.lock().observer = Some(Observer(Arc::new(observe)));
    }

    /// Calls a function with each acquire and each release, just before the server runs it.
    pub(crate) fn before_each_call(&self, observe: impl Fn(&Call<'_>) + Send + Sync + 'static) {
        self.0.lock().call_observer = Some(Observer(Arc::new(observe)));
    }

    /// Calls a function whenever a call does not run, because the server lacks its script.
    pub(crate) fn after_unknown_script(&self, observe: impl Fn(&str) + Send + Sync + 'static) {
        self.0.lock().script_observer = Some(Observer(Arc::new(observe)));
    }

    /// Lets go of the observers and of other servers, so that all of them can be freed.
    pub(crate) fn retire(&self) {
        self.set_role(Role::Primary);
        let mut state = self.0.lock();
        (state.observer, state.call_observer, state.script_observer) = (None, None, None);
    }

    /// Accepts a connection, unless the server is down.
    pub(crate) fn accept(&self, link: Link, connection: Connection) -> io::Result<()> {
        let mut state = self.0.lock();
        if Instant::now() < state.down_until {
            state.injected.fire(&Fault::RefusedConnection);
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        if let Some(until) = state.silent.get(&link.process) {
            link.silence_until(*until);
        }
        state.accepted += 1;
        let id = state.redis.connect();
        state.links.insert(id, link);
        drop(state);
        drop(tokio::spawn(self.clone().serve(id, connection)));
        Ok(())
    }

    async fn serve(self, id: ConnectionId, mut connection: Connection) {
        while let Some(first) = connection.read().await {
            let mut turn = vec![first];
            while !self.0.lock().cost.is_turn(&turn)
                && let Some(Some(next)) = connection.read().now_or_never()
            {
                turn.push(next);
            }
            self.work(&turn).await;
            for (bytes, sent) in turn {
                self.show_calls(id, sent, &bytes);
                self.catch_up();
                self.0.lock().receive(id, &bytes);
                while self.0.lock().run_next(id) {
                    self.show_changes();
                    self.unblock(id).await;
                }
            }
        }
        self.0.lock().disconnect(id);
    }

    /// The commands after a `WAIT` run only when it has replied.
    async fn unblock(&self, id: ConnectionId) {
        loop {
            let wait = self.0.lock().membership.wait(id);
            match wait {
                None => return,
                Some(Wait::Until(next)) => sleep_until(next).await,
                Some(Wait::Over(reply)) => {
                    let mut state = self.0.lock();
                    state.record(id, '<', reply.as_bytes());
                    state.links.get(&id).inspect(|link| link.to_process.write(reply.as_bytes()));
                    return;
                }
            }
            self.work(&[]).await;
        }
    }

    /// Adds work for the commands in these packets, and waits until it is done.
    async fn work(&self, packets: &[(Vec<u8>, Instant)]) {
        let (free, calls, work) = {
            let mut state = self.0.lock();
            let before = state.cost.calls;
            let work: Duration = packets.iter().map(|(bytes, _)| state.cost.charge(bytes)).sum();
            state.busy_until = state.busy_until.max(state.frozen_until).max(Instant::now()) + work;
            (state.busy_until, state.cost.calls - before, work)
        };
        if free > Instant::now() {
            sleep_until(free).await;
        }
        let us = work.as_micros().try_into().unwrap_or(u64::MAX);
        self.0.lock().redis.show_script_usage(calls, us, us / 10);
    }

    fn show_calls(&self, id: ConnectionId, sent: Instant, bytes: &[u8]) {
        let state = self.0.lock();
        if let (Some(Observer(observe)), Some(link)) = (&state.call_observer, state.links.get(&id))
        {
            calls::read(&link.process, id, sent, bytes).iter().for_each(&**observe);
        }
    }

    fn show_changes(&self) {
        let mut state = self.0.lock();
        if let Some(observe) = state.observer.as_ref().map(|Observer(observe)| observe.clone())
            && state.redis.has_changed()
        {
            let time = state.redis.time();
            drop(state);
            observe(time);
        }
    }

    /// All data but the marker of the grace, which every master has.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let mut data = self.snapshot_with_marker();
        data.retain(|key, _| !is_marker(&key.0));
        data
    }

    /// All data.
    #[must_use]
    pub fn snapshot_with_marker(&self) -> Snapshot {
        let mut state = self.0.lock();
        state.show_time();
        state.redis.snapshot()
    }

    /// The time of the server's clock.
    #[must_use]
    pub fn time(&self) -> Duration {
        self.0.lock().clock.lock().now()
    }

    /// The number of commands that the server has run.
    #[must_use]
    pub fn commands(&self) -> u64 {
        self.0.lock().commands
    }

    /// The number of connections that the server has accepted.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.0.lock().accepted
    }

    /// The number of arguments of the longest command so far.
    pub(crate) fn longest_command(&self) -> usize {
        self.0.lock().longest_command
    }

    /// Puts a bug into the scripts.
    pub(crate) fn add_bug(&self, bug: &ScriptBug) {
        self.0.lock().redis.replace_in_scripts(bug.from, bug.to);
    }

    /// Records every byte from now on.
    pub fn start_recording(&self) {
        self.0.lock().recording = Some(Vec::new());
    }

    /// Returns every byte that the server received and sent, with times and connections.
    #[must_use]
    pub fn take_recording(&self) -> Vec<u8> {
        self.0.lock().recording.take().unwrap_or_default()
    }
}

impl State {
    fn connections(&self) -> Vec<ConnectionId> {
        self.links.keys().copied().collect()
    }

    fn show_time(&mut self) {
        let time = self.clock.lock().now();
        self.redis.set_time(time);
    }

    fn receive(&mut self, id: ConnectionId, bytes: &[u8]) {
        self.longest_command = self.longest_command.max(count_arguments(bytes).unwrap_or_default());
        self.redis.receive(id, bytes);
        self.record(id, '>', bytes);
    }

    /// Runs the next command of a connection. Returns `false` if none has arrived completely.
    fn run_next(&mut self, id: ConnectionId) -> bool {
        let is_lost = self.random.u32(0..1000) < self.losses_per_mille;
        if is_lost && self.random.bool() {
            self.cut(id);
            return false;
        }
        let time = self.clock.lock().tick();
        self.redis.set_time(time);
        let is_full = Instant::now() < self.full_until;
        self.redis.set_full(is_full);
        let refuses_subscribers = is_full || Instant::now() < self.nearly_full_until;
        let busy = self.script_reply.as_ref().filter(|line| line.starts_with("-BUSY "));
        let membership = &mut self.membership;
        self.redis.set_links(membership.dead_links.list(membership.relays.keys()));
        let has_run = self.redis.run_next_or(id, |words, data| {
            if refuses_subscribers && matches!(words, [b"SUBSCRIBE", ..]) {
                return Some(
                    b"-OOM command not allowed when used memory > 'maxmemory'.\r\n".into(),
                );
            }
            if let (Some(line), [b"WAIT", ..]) = (busy, words) {
                return Some(format!("{line}\r\n").into_bytes());
            }
            membership.answer(id, words, data).map(String::into_bytes)
        });
        if !has_run {
            return false;
        }
        self.commands += 1;
        if is_lost {
            self.cut(id);
        }
        self.pass_on_messages();
        self.send_outputs(Some(id));
        true
    }

    fn pass_on_messages(&mut self) {
        for message in self.redis.take_messages() {
            self.membership.relays.values().for_each(|relay| relay.send(message.clone()));
        }
    }

    /// Sends messages, and the reply to the connection that has called.
    fn send_outputs(&mut self, caller: Option<ConnectionId>) {
        while let Some(output) = self.redis.next_output() {
            if output.bytes.is_empty() {
                continue;
            }
            self.record(output.connection, '<', &output.bytes);
            self.notice_refusals(&output.bytes);
            if let Some(id) = caller {
                self.lose_reply(id, &output);
            }
            let Some(link) = self.links.get(&output.connection) else { continue };
            if let Some(Observer(observe)) = &self.script_observer
                && output.bytes.starts_with(b"-NOSCRIPT")
            {
                observe(&link.process);
            }
            if Some(output.connection) != caller && self.missing_message.remove(&link.process) {
                self.injected.fire(&Fault::LostMessage(link.process.clone()));
            } else {
                link.to_process.write(&output.bytes);
            }
        }
    }

    /// Records whether a reply comes from [`Server::answer_scripts`] or [`Server::forbid`].
    fn notice_refusals(&mut self, reply: &[u8]) {
        let line = reply.strip_suffix(b"\r\n");
        if self.script_reply.as_ref().is_some_and(|it| line == Some(it.as_bytes())) {
            self.injected.fire(&Fault::ScriptReply);
        }
        if self.injected.is_waiting(&Fault::ForbiddenCommand) {
            let reply = String::from_utf8_lossy(reply);
            if reply.contains("no permissions to run") || reply.contains("can't run this command") {
                self.injected.fire(&Fault::ForbiddenCommand);
            }
        }
    }

    /// Loses an output if it is the reply to a script and the process must not get this reply. Only scripts reply with
    /// a list or a text.
    fn lose_reply(&mut self, id: ConnectionId, output: &Output) {
        let Some(link) = self.links.get(&id) else { return };
        if output.connection != id || !matches!(output.bytes.first(), Some(b'*' | b'$')) {
            return;
        }
        let Some(loss) = self.unanswered.remove(&link.process) else { return };
        self.injected.fire(&Fault::LostReply(link.process.clone()));
        match loss {
            Loss::Break => self.cut(id),
            Loss::Silence => link.to_process.silence_until(Instant::now() + FOREVER),
        }
    }

    fn cut(&mut self, id: ConnectionId) {
        if let Some(link) = self.links.get(&id) {
            link.cut();
        }
        self.disconnect(id);
    }

    fn disconnect(&mut self, id: ConnectionId) {
        self.redis.disconnect(id);
        self.links.remove(&id);
    }

    fn record(&mut self, id: ConnectionId, direction: char, bytes: &[u8]) {
        if let Some(recording) = &mut self.recording {
            recording.extend(
                format!("\n{:?} {id:?} {direction} ", self.clock.lock().now()).into_bytes(),
            );
            recording.extend(bytes);
        }
    }
}

/// A bulk string in RESP.
fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

/// Returns the number of arguments of a command, which is in its first line, after a `*`.
fn count_arguments(command: &[u8]) -> Option<usize> {
    let line = command.strip_prefix(b"*")?.split(|byte| *byte == b'\r').next()?;
    std::str::from_utf8(line).ok()?.parse().ok()
}

/// Whether this is the key of a grace's marker.
#[must_use]
pub fn is_marker(key: &[u8]) -> bool {
    key.windows(10).any(|part| part == b"lh1:grace:")
}
