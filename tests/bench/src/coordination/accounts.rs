//! Changes the balances of random accounts: transfers under a multi-lock, and deposits under a quorum lock.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::{FutureExt, LocalBoxFuture};
use leasehold::{MultiLock, Mutex, QuorumLock, QuorumOptions, Session};
use redis::aio::MultiplexedConnection;
use redis::cmd;

use super::bare::Bare;
use super::repeat::repeat;
use crate::load::{Load, Sample};
use crate::locks::{LEASE, client};
use crate::server::connect;

pub async fn transfers(load: &Load, is_ours: bool) -> Sample {
    let locks = match is_ours {
        true => Locks::Multi(Session::connect(&load.url).await.expect("a server")),
        false => Locks::Bare(Bare::connect(&load.url).await),
    };
    run(load, &locks, &[-1, 1]).await
}

pub async fn deposits(load: &Load, is_ours: bool, has_frozen_server: bool) -> Sample {
    let locks = if is_ours {
        let mut sessions = Vec::new();
        for url in &load.servers {
            sessions.push(Session::connect(url).await.expect("a server"));
        }
        // The default of 50 ms is too short for servers that share their cores with many tasks.
        let timeout = Duration::from_millis(if load.tasks == 1 { 50 } else { 1000 });
        Locks::Quorum(sessions, QuorumOptions::default().node_timeout(timeout))
    } else {
        let clients = load.servers.iter().map(|url| client(url)).collect();
        Locks::Rslock(rslock::LockManager::from_clients(clients))
    };
    let mut last = connect(&load.servers[2]).await;
    if has_frozen_server {
        locks.hold(&["connects"], async {}.boxed_local()).await;
        // This blocks each connection at its first write or script, but not the meter's.
        cmd("CLIENT").arg(("PAUSE", 60_000, "WRITE")).exec_async(&mut last).await.expect("a reply");
    }
    let sample = run(load, &locks, &[1]).await;
    cmd("CLIENT").arg("UNPAUSE").exec_async(&mut last).await.expect("a reply");
    sample
}

/// Each operation adds these amounts to as many different accounts.
async fn run(load: &Load, locks: &Locks, amounts: &[i64]) -> Sample {
    let redis = client(&load.servers[0]).get_multiplexed_async_connection().await;
    let bank =
        Bank { redis: redis.expect("a server"), expected: RefCell::new(vec![0; load.names]) };
    let operation = async || {
        let accounts = choose(amounts.len(), load.names);
        let names = Vec::from_iter(accounts.iter().map(|account| format!("account:{account}")));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        locks.hold(&names, bank.add(&accounts, amounts).boxed_local()).await;
    };
    let sample = repeat(load, load.tasks, &|| operation().boxed_local()).await;
    let balances = bank.balances(&Vec::from_iter(0..load.names)).await;
    assert!(balances == bank.expected.take(), "an update of a balance was lost");
    sample
}

fn choose(count: usize, accounts: usize) -> Vec<usize> {
    let mut chosen = Vec::new();
    while chosen.len() < count {
        let account = fastrand::usize(..accounts);
        if !chosen.contains(&account) {
            chosen.push(account);
        }
    }
    chosen
}

/// The balances in Redis, each under the number of its account.
struct Bank {
    redis: MultiplexedConnection,
    expected: RefCell<Vec<i64>>,
}

impl Bank {
    /// Reads and then writes, so that two holders of a lock would lose an update.
    async fn add(&self, accounts: &[usize], amounts: &[i64]) {
        let balances = self.balances(accounts).await;
        let mut write = cmd("MSET");
        for ((&account, amount), balance) in accounts.iter().zip(amounts).zip(balances) {
            write.arg(account).arg(balance + amount);
            self.expected.borrow_mut()[account] += amount;
        }
        write.exec_async(&mut self.redis.clone()).await.expect("a reply");
    }

    async fn balances(&self, accounts: &[usize]) -> Vec<i64> {
        let balances: Vec<Option<i64>> =
            cmd("MGET").arg(accounts).query_async(&mut self.redis.clone()).await.expect("a reply");
        balances.into_iter().map(Option::unwrap_or_default).collect()
    }
}

enum Locks {
    Multi(Session),
    Bare(Bare),
    Quorum(Vec<Session>, QuorumOptions),
    Rslock(rslock::LockManager),
}

impl Locks {
    /// The quorum locks take one name.
    async fn hold(&self, names: &[&str], work: LocalBoxFuture<'_, ()>) {
        match self {
            Self::Multi(session) => {
                let members =
                    names.iter().map(|&name| Mutex::new(session, name).expect("a valid name"));
                let guard = MultiLock::all(members).acquire().await.expect("all locks");
                work.await;
                guard.release().await.expect("they are still held");
            }
            Self::Bare(bare) => bare.hold_all(names, work).await,
            Self::Quorum(sessions, options) => {
                let lock = QuorumLock::with_options(sessions, names[0], options.clone())
                    .expect("a valid lock");
                let guard = lock.acquire_within(LEASE).await.expect("a lock");
                work.await;
                guard.release().await.expect("it is still held");
            }
            Self::Rslock(manager) => {
                let guard = manager.acquire(names[0], LEASE).await.expect("a lock");
                work.await;
                guard.release().await;
            }
        }
    }
}
