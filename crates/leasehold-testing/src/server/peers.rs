//! Hooks with which leasehold's simulation makes a server a replica, a sentinel or a node of a cluster, or fills its
//! memory. They are not part of the public API.

use super::{Output, Server};
use crate::ConnectionId;
use crate::data::Data;
use crate::snapshot::{self, Bytes, Item};

#[doc(hidden)]
impl Server {
    /// Like [`run_next`](Self::run_next), but shows the command to `answer` first. If that returns the bytes of a
    /// reply, the server sends them and does not run the command.
    pub fn run_next_or(
        &mut self,
        connection: ConnectionId,
        answer: impl FnOnce(&[&[u8]], &Data<'_>) -> Option<Vec<u8>>,
    ) -> bool {
        self.take_command(connection, |server, words| {
            let answer = answer(words, &server.data());
            match answer {
                Some(bytes) => server.outputs.push_back(Output { connection, bytes }),
                None => server.run(connection, words),
            }
        })
    }

    /// Makes every write fail with `READONLY`, also in a script.
    pub fn set_read_only(&mut self, is_read_only: bool) {
        let mut database = self.database.lock();
        database.history.promotions += u64::from(database.is_read_only && !is_read_only);
        database.is_read_only = is_read_only;
    }

    /// Changes the `run_id` of `INFO` and begins its uptime, as a restart does.
    pub fn set_run_id(&mut self, run: u64) {
        let mut database = self.database.lock();
        (database.history.run, database.history.started_us) = (run, database.store.now_us());
        // A promoted master gets a new `master_replid`. It keeps `master_replid2`, as with a snapshot from its time as a replica.
        database.history.promotions += u64::from(database.history.former_id != 0);
    }

    /// Sets `master_replid2`, and the `master_replid` of a master to which the link is up.
    pub fn set_former_id(&mut self, id: u64, followed: Option<u64>) {
        let history = &mut self.database.lock().history;
        (history.former_id, history.followed) = (id, followed);
    }

    /// Its `master_replid` as a master.
    pub fn replication_id(&self) -> u64 {
        self.database.lock().history.promotions
    }

    /// Sets how many replicas are connected. If there are more than before, one has attached.
    pub fn set_replicas(&mut self, replicas: usize) {
        let history = &mut self.database.lock().history;
        history.attached += u64::from(replicas > history.replicas);
        history.replicas = replicas;
    }

    /// Sets the links that `INFO` lists, such as `ip=a,port=1,state=online,offset=1,lag=0`.
    pub fn set_links(&mut self, links: Vec<String>) {
        self.database.lock().links = links;
    }

    /// Makes commands that need memory fail with `OOM`. As in Redis, a script that has written already may go on.
    pub fn set_full(&mut self, is_full: bool) {
        self.database.lock().is_full = is_full;
    }

    /// Stores a key of another server's snapshot.
    pub fn insert(&mut self, key: &Bytes, item: &Item) {
        let value = snapshot::stored(&item.value);
        self.database.lock().store.set(&key.0, value, item.expires_ms);
    }

    /// Returns the channel and the payload of each message that was published here since the last call. The server
    /// begins to keep them with the first call.
    pub fn take_messages(&mut self) -> Vec<(Bytes, Bytes)> {
        self.database.lock().channels.take_for_peers()
    }

    /// Sends a message that was published at another server to the subscribers of this one.
    pub fn deliver(&mut self, channel: &Bytes, payload: &Bytes) {
        self.database.lock().channels.deliver(&channel.0, &payload.0);
        self.send_messages();
    }
}
