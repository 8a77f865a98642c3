//! Clients that compete for locks as fast as they can, and record when they held them.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex as Lock};
use std::time::{Duration, Instant};

use leasehold_mutex::{AcquireError, LockOptions, Mutex, Name, Session};
use leasehold_tests::eventually;
use leasehold_tests::history::{Hold, overlaps, stale_tokens};
use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::units::{MS, SECOND};
use tokio::task::JoinSet;

/// How long a client holds a lock.
const HOLD_TIME: Duration = MS.saturating_mul(20);

/// Two mutexes in each group. Four clients in two sessions compete for each. The second mutex uses `wait_replicas`.
pub(crate) struct Load {
    began: Instant,
    is_over: Arc<AtomicBool>,
    failed: Arc<Lock<Vec<String>>>,
    locks: Vec<Contended>,
    tasks: JoinSet<()>,
}

struct Contended {
    group: String,
    waits_for_replica: bool,
    held: Arc<Lock<Vec<Hold>>>,
}

impl Load {
    pub(crate) fn start(sessions: &[Session; 2], groups: &[String]) -> Self {
        let mut load = Self {
            began: Instant::now(),
            is_over: Arc::default(),
            failed: Arc::default(),
            locks: Vec::new(),
            tasks: JoinSet::new(),
        };
        for group in groups {
            for waits_for_replica in [false, true] {
                let (group, held) = (group.clone(), Arc::default());
                load.locks.push(Contended { group, waits_for_replica, held });
                for client in 0..4 {
                    load.compete(&sessions[client % 2], client);
                }
            }
        }
        load
    }

    /// Starts a client that competes for the last lock of the list.
    fn compete(&mut self, session: &Session, client: usize) {
        let Contended { group, waits_for_replica, held } = self.locks.last().expect("there is one");
        // The lease is short, because a release can be lost in a failover. The lock is then free when the lease ends.
        let options = LockOptions::default().lease(3 * SECOND).max_wait(3 * TIMEOUT);
        let (name, options) = match waits_for_replica {
            true => ("replicated", options.wait_replicas(1, SECOND)),
            false => ("plain", options),
        };
        let lock =
            Mutex::with_options(session, Name::in_group(&**group, name), options).expect("legal");
        let (held, began) = (held.clone(), self.began);
        let (is_over, failed) = (self.is_over.clone(), self.failed.clone());
        self.tasks.spawn(async move {
            while !is_over.load(Ordering::Relaxed) {
                let guard = match lock.acquire().await {
                    Ok(guard) => guard,
                    // If the only replica becomes the master, there is no replica for a while.
                    Err(AcquireError::NotReplicated { .. }) => continue,
                    Err(error) => {
                        failed.lock().expect("no panic inside").push(error.to_string());
                        continue;
                    }
                };
                let (from_ns, token) = (since(began), guard.fencing_token().get());
                drop(tokio::time::timeout(HOLD_TIME, guard.lost()).await);
                let hold = Hold { client, token, from_ns, until_ns: since(began) };
                held.lock().expect("no panic inside").push(hold);
                drop(guard.release().await);
            }
        });
    }

    pub(crate) fn now(&self) -> u64 {
        since(self.began)
    }

    /// Waits until every client has got its lock again. Without `with_replicas`, the locks that wait for a replica are
    /// left out.
    pub(crate) async fn wait_until_granted(&self, with_replicas: bool) {
        let start = self.now();
        for lock in self.locks.iter().filter(|lock| with_replicas || !lock.waits_for_replica) {
            let is_granted_to_all = async || {
                let held = lock.held.lock().expect("no panic inside");
                let again =
                    |client| held.iter().any(|it| it.client == client && it.from_ns > start);
                (0..4).all(again)
            };
            eventually(3 * TIMEOUT, "all clients get the lock again", is_granted_to_all).await;
        }
    }

    /// Stops the clients. Checks that there were no errors, that the tokens have grown (I5), and that nobody held a
    /// lock at the same time as somebody else (I1). Grants in the `forgotten` times are exempt unless they waited for a
    /// replica, because the new master may not know them.
    pub(crate) async fn finish(mut self, forgotten: &[Range<u64>]) {
        self.is_over.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("no panic inside");
        }
        assert_eq!(*self.failed.lock().expect("no panic inside"), [""; 0]);
        for Contended { group, waits_for_replica, held } in &self.locks {
            let held = held.lock().expect("no panic inside");
            let is_forgotten = |hold: &Hold| {
                !waits_for_replica && forgotten.iter().any(|time| time.contains(&hold.from_ns))
            };
            let mut twice = overlaps(&held);
            let all = twice.len();
            twice.retain(|(first, _)| !is_forgotten(first));
            println!("{group}: {} holds, {} forgotten", held.len(), all - twice.len());
            assert!(twice.is_empty(), "{group} was held twice: {twice:?}");
            assert_eq!(stale_tokens(&held), [], "{group}");
        }
    }
}

fn since(began: Instant) -> u64 {
    u64::try_from(began.elapsed().as_nanos()).expect("less than 500 years")
}
