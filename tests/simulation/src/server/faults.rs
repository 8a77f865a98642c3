//! Faults of one server and its connections, and commands of an operator.

use std::time::Duration;

use leasehold_testing::{Bytes, ConnectionId};
use tokio::time::Instant;

use super::{Fault, Loss, Server};
use crate::network::Link;

/// Scripts ignore a refusal of these commands, so no reply shows it. A test has to assert what follows from it.
const REFUSED_SILENTLY: [&str; 3] = ["info", "publish", "pubsub"];

impl Server {
    /// Checks that every injected refusal and loss has hit a client, and that every removed key existed.
    ///
    /// # Panics
    ///
    /// If a fault has not fired. The message names the line that injected it.
    pub fn assert_faults_fired(&self) {
        let unfired = self.0.lock().injected.unfired();
        assert!(unfired.is_empty(), "these faults never fired: {unfired:#?}");
    }

    /// Sets the clock.
    pub fn set_time(&self, time: Duration) {
        self.0.lock().clock.lock().set(time);
    }

    /// Makes the clock run fast or slow by this number of millionths.
    pub fn set_clock_rate(&self, ppm: i32) {
        self.0.lock().clock.lock().set_rate(ppm);
    }

    /// Stops the server for a while. Its data survives unless it is [cleared](Self::clear).
    pub fn restart(&self, down: Duration) {
        let mut state = self.0.lock();
        for id in state.connections() {
            state.cut(id);
        }
        state.redis.forget_scripts();
        let run_id = state.run_id + 1;
        state.run_id = run_id;
        state.show_time();
        state.redis.set_run_id(run_id);
        state.promotion = None;
        state.down_until = Instant::now() + down;
    }

    /// Deletes all data.
    pub fn clear(&self) {
        self.0.lock().redis.clear();
        self.show_changes();
    }

    /// Deletes a key.
    #[track_caller]
    pub fn remove(&self, key: &Bytes) {
        let mut state = self.0.lock();
        state.injected.add(Fault::RemovedKey);
        if state.redis.remove(key) {
            state.injected.fire(&Fault::RemovedKey);
        }
        drop(state);
        self.show_changes();
    }

    /// Deletes a key, and lets `INFO` show that as an eviction.
    #[track_caller]
    pub fn evict(&self, key: &Bytes) {
        if self.snapshot_with_marker().contains_key(key) {
            self.0.lock().redis.count_eviction();
        }
        self.remove(key);
    }

    /// Lets `INFO` show a policy that evicts, and this many bytes in use out of this limit.
    pub fn show_memory(&self, used: u64, limit: u64) {
        self.0.lock().redis.show_memory(used, limit);
    }

    /// Deletes all expired keys, as a server does from time to time.
    pub fn remove_expired(&self) {
        let mut state = self.0.lock();
        state.show_time();
        state.redis.remove_expired();
        drop(state);
        self.show_changes();
    }

    /// Forgets all scripts.
    pub fn forget_scripts(&self) {
        self.0.lock().redis.forget_scripts();
    }

    /// Answers every script with this line, such as `-LOADING later`, and does not run it. `None` ends this fault.
    ///
    /// As in Redis, `-BUSY` also answers `WAIT`.
    #[track_caller]
    pub fn answer_scripts(&self, line: Option<&str>) {
        let mut state = self.0.lock();
        if line.is_some() {
            state.injected.add(Fault::ScriptReply);
        }
        state.script_reply = line.map(str::to_owned);
        state.redis.answer_scripts(line);
    }

    /// Refuses a command to clients and scripts, like an ACL that does not permit it. `None` ends this fault.
    #[track_caller]
    pub fn forbid(&self, command: Option<&str>) {
        let mut state = self.0.lock();
        if command.is_some_and(|name| !REFUSED_SILENTLY.contains(&&*name.to_lowercase())) {
            state.injected.add(Fault::ForbiddenCommand);
        }
        state.redis.forbid(command);
    }

    /// The server is at its `maxmemory` until this time. Like Redis 8.8, it then refuses subscriptions too.
    pub fn fill_until(&self, end: Instant) {
        let mut state = self.0.lock();
        state.full_until = state.full_until.max(end);
    }

    /// Until this time, the server has room for a write, but the buffers of a new subscriber exceed its `maxmemory`.
    pub fn nearly_fill_until(&self, end: Instant) {
        self.0.lock().nearly_full_until = end;
    }

    /// All open connections.
    #[must_use]
    pub fn connections(&self) -> Vec<ConnectionId> {
        self.0.lock().connections()
    }

    /// The name of the process that opened a connection.
    #[must_use]
    pub fn process_of(&self, id: ConnectionId) -> Option<String> {
        self.0.lock().links.get(&id).map(|link| link.process.clone())
    }

    /// Whether a connection has subscribed to a channel.
    #[must_use]
    pub fn is_subscribed(&self, id: ConnectionId) -> bool {
        self.0.lock().redis.is_subscribed(id)
    }

    /// Breaks a connection. Both sides notice it at once.
    pub fn cut(&self, id: ConnectionId) {
        self.0.lock().cut(id);
    }

    /// Breaks all connections of a process.
    pub fn cut_process(&self, process: &str) {
        let mut state = self.0.lock();
        let is_its_own =
            |(id, link): (&ConnectionId, &Link)| (link.process == process).then_some(*id);
        let connections: Vec<_> = state.links.iter().filter_map(is_its_own).collect();
        connections.into_iter().for_each(|id| state.cut(id));
    }

    /// Holds back everything that is sent over a connection, in both directions. It arrives after the given time.
    pub fn silence(&self, id: ConnectionId, span: Duration) {
        if let Some(link) = self.0.lock().links.get(&id) {
            link.silence_until(Instant::now() + span);
        }
    }

    /// From now on, delays everything that is sent over a connection, in both directions.
    pub fn delay(&self, id: ConnectionId, lag: Duration) {
        if let Some(link) = self.0.lock().links.get(&id) {
            link.delay(lag);
        }
    }

    /// Like [`silence`](Self::silence), but for all connections of a process, also those that it opens meanwhile.
    pub fn silence_process(&self, process: &str, span: Duration) {
        let mut state = self.0.lock();
        let until = Instant::now() + span;
        state.silent.insert(process.to_owned(), until);
        for link in state.links.values().filter(|link| link.process == process) {
            link.silence_until(until);
        }
    }

    /// Closes a connection at the server. The process notices it after the given time.
    pub fn half_close(&self, id: ConnectionId, span: Duration) {
        let mut state = self.0.lock();
        if let Some(link) = state.links.get(&id) {
            link.to_process.silence_until(Instant::now() + span);
            link.to_process.close();
            link.to_server.cut();
        }
        state.disconnect(id);
    }

    /// Breaks the connection at this number of commands in a thousand. In half of these cases the command is lost, in
    /// the other half only its reply.
    pub fn lose_commands(&self, per_mille: u32) {
        self.0.lock().losses_per_mille = per_mille;
    }

    /// Loses the reply to the next script of a process.
    #[track_caller]
    pub fn lose_reply(&self, process: &str, loss: Loss) {
        let mut state = self.0.lock();
        state.injected.add(Fault::LostReply(process.to_owned()));
        state.unanswered.insert(process.to_owned(), loss);
    }

    /// Loses the next message that is published to a process.
    #[track_caller]
    pub fn lose_message(&self, process: &str) {
        let mut state = self.0.lock();
        state.injected.add(Fault::LostMessage(process.to_owned()));
        state.missing_message.insert(process.to_owned());
    }

    /// Accepts no new connections for a while. Open connections stay open.
    #[track_caller]
    pub fn refuse_connections(&self, span: Duration) {
        let mut state = self.0.lock();
        state.injected.add(Fault::RefusedConnection);
        state.down_until = Instant::now() + span;
    }

    /// Runs a command at once, like an operator with a separate client.
    pub fn run(&self, words: &[&str]) {
        let mut state = self.0.lock();
        let operator = state.redis.connect();
        let mut request = format!("*{}\r\n", words.len());
        for word in words {
            request += &format!("${}\r\n{word}\r\n", word.len());
        }
        state.redis.receive(operator, request.as_bytes());
        state.run_next(operator);
        state.redis.disconnect(operator);
        drop(state);
        self.show_changes();
    }

    /// Ends every outage, silence and loss.
    pub fn heal(&self) {
        let mut state = self.0.lock();
        state.losses_per_mille = 0;
        state.down_until = Instant::now();
        state.silent.clear();
        state.unanswered.clear();
        state.missing_message.clear();
        state.links.values().for_each(Link::heal);
    }
}
