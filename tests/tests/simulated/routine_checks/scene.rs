//! A session that waits for many names, and the troubles that it meets.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_runtime::LockOptions;
use leasehold_simulation::Server;
use leasehold_tests::scenarios::waiting::waiter;
use leasehold_tests::scenarios::{Client, Hold, Kind, Lock, Rig, simulated};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

/// A session that waits for this many names lets its checks give way.
pub(super) const CROWD: u32 = 64;

/// The most that any trouble adds to a check, its reply and the wake-up of the waiter.
pub(super) const ON_TIME: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    None,
    /// The server mostly runs the long scripts of another application.
    SlowServer,
    /// The user's runtime is mostly blocked.
    BusyRuntime,
    SlowServerAndBusyRuntime,
    /// The server was near, and is 30 ms away now.
    MovedServer,
}

impl Trouble {
    pub(super) fn slows_server(self) -> bool {
        matches!(self, Self::SlowServer | Self::SlowServerAndBusyRuntime)
    }

    /// A slow server recovers when the result is dropped. The other troubles last.
    pub(super) fn start(self, rig: &Rig, client: &Client) -> JoinSet<()> {
        let (network, server) = rig.simulation();
        if self == Self::MovedServer {
            network.set_round_trip(30 * MS);
        }
        if matches!(self, Self::BusyRuntime | Self::SlowServerAndBusyRuntime) {
            let process = client.process().clone();
            tokio::spawn(async move {
                loop {
                    process.block_runtime(90 * MS);
                    sleep(100 * MS).await;
                }
            });
        }
        if self.slows_server() { slow_down(server) } else { JoinSet::new() }
    }
}

/// Keeps a server busy for nine tenths of its time, until the result is dropped.
pub(super) fn slow_down(server: &Server) -> JoinSet<()> {
    let server = server.clone();
    JoinSet::from_iter([async move {
        loop {
            server.freeze(64 * MS);
            sleep(71 * MS).await;
        }
    }])
}

pub(super) fn in_each_trouble(
    kind: Kind,
    scenario: impl AsyncFn(&Rig, Trouble) + Copy + Send + Sync + 'static,
) {
    use Trouble::{BusyRuntime, MovedServer, SlowServer, SlowServerAndBusyRuntime};
    for trouble in [Trouble::None, SlowServer, BusyRuntime, SlowServerAndBusyRuntime, MovedServer] {
        println!("{trouble:?}");
        simulated(&[kind], async move |rig| scenario(rig, trouble).await);
    }
}

pub(super) struct Scene {
    /// The client under test.
    pub(super) client: Client,
    pub(super) holder: Client,
    slow_server: Mutex<JoinSet<()>>,
    _crowd: (JoinSet<()>, Vec<Hold>),
}

impl Scene {
    /// The client waits for [`CROWD`] names that stay held, and has had time to notice the trouble. The holder waits for
    /// them too, because the checks of a first waiter never give way.
    pub(super) async fn crowded(rig: &Rig, client: Client, trouble: Trouble) -> Self {
        Self::new(rig, client, trouble, CROWD).await
    }

    /// The same with any number of names.
    pub(super) async fn new(rig: &Rig, client: Client, trouble: Trouble, names: u32) -> Self {
        let holder = rig.client_with(|builder| builder.waiter_deadline(HOUR)).await;
        let (mut waiters, mut holds) = (JoinSet::new(), Vec::new());
        for name in (0..names).map(|number| format!("crowd {number}")) {
            holds.push(holder.lock_with(&name, LockOptions::default().fixed(HOUR)).acquire().await);
            for client in [&holder, &client] {
                let lock = client.lock_with(&name, LockOptions::default());
                waiters.spawn(async move { drop(lock.acquire_within(HOUR).await) });
                sleep(2 * MS).await;
            }
        }
        client.lock().acquire().await.release().await; // The server is near.
        let slow_server = Mutex::new(trouble.start(rig, &client));
        sleep(3 * SECOND).await;
        Self { client, holder, slow_server, _crowd: (waiters, holds) }
    }

    pub(super) fn stop_slowing_server(&self) {
        self.slow_server.lock().unwrap().abort_all();
    }

    /// The client's lock with the default options.
    pub(super) fn lock(&self, name: &str) -> Lock {
        self.client.lock_with(name, LockOptions::default())
    }

    /// Lets `lock` wait behind a waiter that soon gives up. So it is first when this returns, but doesn't know that.
    pub(super) async fn move_up(&self, name: &str, lock: &Lock) -> JoinHandle<(Hold, Instant)> {
        let ahead = self.holder.lock_with(name, LockOptions::default());
        let leaving = tokio::spawn(async move { ahead.acquire_within(400 * MS).await.is_err() });
        sleep(100 * MS).await;
        let waiting = waiter(lock);
        assert!(leaving.await.unwrap());
        waiting
    }

    /// The holder acquires a lock with these options, and the client moves up in its queue.
    pub(super) async fn queue_up(
        &self,
        name: &str,
        options: LockOptions,
    ) -> (Hold, JoinHandle<(Hold, Instant)>) {
        let hold = self.holder.lock_with(name, options).acquire().await;
        (hold, self.move_up(name, &self.lock(name)).await)
    }

    /// The holder acquires a lock, and never releases it. Returns the end of its lease.
    pub(super) async fn abandon(&self, name: &str, lease: Duration) -> Instant {
        let holder = self.holder.lock_with(name, LockOptions::default().fixed(lease));
        drop(holder.acquire().await.detach());
        Instant::now() + lease
    }

    /// The client moves up in the queues of `count` abandoned locks. Returns the longest delay after a lease.
    pub(super) async fn take_overs(
        &self,
        count: u32,
        lease: Duration,
        lock: impl Fn(&str) -> Lock,
    ) -> Duration {
        longest_of(count, async |name| {
            let end = self.abandon(name, lease).await;
            self.move_up(name, &lock(name)).await.await.unwrap().1 - end
        })
        .await
    }

    /// The client waits for locks that the holder acquires with these options and releases after 2.5 s. Returns the longest
    /// delay after a release.
    pub(super) async fn hand_overs(
        &self,
        options: LockOptions,
        lock: impl Fn(&str) -> Lock,
    ) -> Duration {
        longest_of(20, async |name| {
            let hold = self.holder.lock_with(name, options.clone()).acquire().await;
            let end = Instant::now() + 2500 * MS;
            let waiting = self.move_up(name, &lock(name)).await;
            sleep_until(end).await;
            hold.release().await;
            waiting.await.unwrap().1 - end
        })
        .await
    }
}

/// Runs `measure` for `count` names, spread over a second. A single check might be sent as a probe, by chance.
pub(super) async fn longest_of(count: u32, measure: impl AsyncFn(&str) -> Duration) -> Duration {
    let staggered = async |number: u32| {
        sleep(SECOND * number / count).await;
        measure(&format!("name {number}")).await
    };
    join_all((0..count).map(staggered)).await.into_iter().max().unwrap()
}
