//! Holders, waiters and a latch on one master. They must survive when their master is replaced.

use std::sync::{Arc, Mutex as Lock};

use leasehold_fair_lock::FairLock;
use leasehold_latch::{Latch, LatchError};
use leasehold_lua::{Keys, ObjectName};
use leasehold_multi_lock::{MultiGuard, MultiLock};
use leasehold_mutex::{LockOptions, Mutex, Name, Session};
use leasehold_rwlock::RwLock;
use leasehold_semaphore::Semaphore;
use leasehold_tests::eventually;
use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::topology::Topology;
use tokio::task::{JoinHandle, JoinSet};

const NAME: &str = "crowd";

/// A lock of each exclusive kind, with the name of the kind in its keys.
fn locks(session: &Session, name: &Name) -> [(&'static str, MultiLock); 4] {
    let (name, options) = (|| name.clone(), LockOptions::default);
    let mutex = Mutex::with_options(session, name(), options()).expect("legal");
    let fair = FairLock::with_options(session, name(), options()).expect("legal");
    let rwlock = RwLock::with_options(session, name(), options()).expect("legal");
    let permits = Semaphore::with_options(session, name(), 2, options())
        .expect("legal")
        .many(2)
        .expect("legal");
    [
        ("mutex", MultiLock::of(&mutex)),
        ("fair", MultiLock::of(&fair)),
        ("rwlock", MultiLock::of(rwlock.write())),
        ("semaphore", MultiLock::of(&permits)),
    ]
}

/// One holder and three waiters for each kind of lock, and a latch. All of them are on the same master.
pub(crate) struct Crowd<'a> {
    topology: &'a Topology,
    lines: Vec<Line>,
    latch: Latch,
    waits: JoinHandle<Result<(), LatchError>>,
    /// The session that waits for the latch.
    listener: Session,
    counts: JoinSet<u64>,
}

struct Line {
    kind: &'static str,
    /// The key of the queue.
    queue: Vec<u8>,
    hold: MultiGuard,
    waiters: Vec<String>,
    granted: Arc<Lock<Vec<usize>>>,
    tasks: JoinSet<()>,
}

/// The key of the queue for this kind of lock and this group.
pub(crate) fn queue_key(kind: &str, group: &str) -> Vec<u8> {
    let group = Some(group.as_bytes());
    Keys::new(ObjectName { prefix: b"", kind, group, name: NAME.as_bytes() }).queue.to_vec()
}

impl<'a> Crowd<'a> {
    /// Acquires the locks, starts the waiters, and arms the latch. All names are in one group, so they are on one
    /// master.
    pub(crate) async fn start(
        topology: &'a Topology,
        sessions: &[Session; 4],
        group: &str,
    ) -> Self {
        let mut lines = Vec::new();
        let name = Name::in_group(group, NAME);
        for at in 0..4 {
            let locks = sessions.each_ref().map(|session| locks(session, &name)[at].clone());
            lines.push(Line::form(topology, group, locks).await);
        }
        let latch = |session| Latch::new(session, name.clone()).expect("legal");
        let (latch, theirs) = (latch(&sessions[0]), latch(&sessions[1]));
        assert!(latch.arm(3).await.expect("an answer"));
        assert_eq!(latch.count_down_as("before").await.expect("an answer"), 2);
        let waits = tokio::spawn(async move { theirs.wait_within(6 * TIMEOUT).await });
        eventually(TIMEOUT, "it waits", async || sessions[1].statistics().listening == 1).await;
        let listener = sessions[1].clone();
        Self { topology, lines, latch, waits, listener, counts: JoinSet::new() }
    }

    /// Counts the latch down in the background, even if no server can answer at the moment.
    pub(crate) fn count_down(&mut self) {
        let latch = self.latch.clone();
        self.counts.spawn(async move {
            loop {
                match latch.count_down_as("meanwhile").await {
                    Ok(left) => return left,
                    Err(LatchError::Unknown { .. } | LatchError::Backend { .. }) => {}
                    Err(other) => panic!("{other}"),
                }
            }
        });
    }

    /// Waits until all waiters have their old places in the queues, and all four sessions are subscribed to messages of the new
    /// master. Until then, the holder's session may still write to the old one.
    pub(crate) async fn wait_until_restored(&self) {
        let is_restored = async || {
            let master = self.topology.master_of(&self.lines[0].queue).await;
            if !master.is_running() {
                return false;
            }
            let mut channels = redis::cmd("PUBSUB");
            let inboxes: Vec<String> = (channels.arg("CHANNELS"))
                .query_async(&mut master.connection().await)
                .await
                .expect("PUBSUB CHANNELS");
            let listens = |id: &String| inboxes.iter().any(|inbox| id.ends_with(inbox));
            for line in &self.lines {
                if !line.waiters.iter().all(listens)
                    || self.topology.sorted_set(&line.queue).await != line.waiters
                {
                    return false;
                }
            }
            inboxes.iter().filter(|it| it.contains(":inbox:")).count() >= 4
        };
        eventually(3 * TIMEOUT, "all queues have their old order", is_restored).await;
    }

    /// Releases everything. Checks that all locks were still held, that the waiters get them in the old order, and that
    /// each call has counted the latch down once.
    pub(crate) async fn finish(mut self) {
        for mut line in self.lines {
            let kind = line.kind;
            line.hold.release().await.unwrap_or_else(|error| panic!("{kind}: {error}"));
            while let Some(ended) = line.tasks.join_next().await {
                ended.expect("no panic inside");
            }
            assert_eq!(*line.granted.lock().expect("no panic inside"), [0, 1, 2], "{kind}");
        }
        let counted = tokio::time::timeout(3 * TIMEOUT, self.counts.join_next()).await;
        assert_eq!(counted.expect("an answer").expect("a count").expect("no panic inside"), 1);
        assert_eq!(self.latch.count_down_as("before").await.expect("an answer"), 2);
        assert!(!self.waits.is_finished(), "the latch needs one more count");
        assert_eq!(self.latch.count_down_as("after").await.expect("an answer"), 0);
        let before = self.listener.statistics().looks;
        let waited = tokio::time::timeout(TIMEOUT, self.waits).await.expect("the waiter wakes");
        waited.expect("no panic inside").expect("the latch is open");
        let looks = self.listener.statistics().looks - before;
        assert!(looks <= 1, "the waiter asked {looks} times after the latch had opened");
        assert!(self.latch.reset().await.expect("an answer"));
    }
}

impl Line {
    async fn form(
        topology: &Topology,
        group: &str,
        [(kind, holder), others @ ..]: [(&'static str, MultiLock); 4],
    ) -> Self {
        let queue = queue_key(kind, group);
        let hold = holder.acquire().await.expect("free");
        let (granted, mut tasks) = (Arc::new(Lock::new(Vec::new())), JoinSet::new());
        for (number, (_, other)) in others.into_iter().enumerate() {
            let granted = granted.clone();
            tasks.spawn(async move {
                let guard = other.acquire_within(9 * TIMEOUT).await.expect("it is granted");
                granted.lock().expect("no panic inside").push(number);
                guard.release().await.expect("held until its release");
            });
            let queues = async || topology.sorted_set(&queue).await.len() == number + 1;
            eventually(TIMEOUT, "it queues", queues).await;
        }
        let waiters = topology.sorted_set(&queue).await;
        Self { kind, queue, hold, waiters, granted, tasks }
    }
}
