//! A client that is far away from the servers, and whose timeouts allow for that. Its replies take seconds, so the calls
//! of its session overlap and wait for their turns. It uses a mutex of its own, in the slot of the checked lock.
//! So its delays excuse nothing.

use std::time::Duration;

use leasehold_mutex::Mutex;
use leasehold_runtime::{LockOptions, Name};
use tokio::time::{Instant, sleep, timeout};

use super::{Client, drop_after};
use crate::checker::AFTERMATH;
use crate::lock_state::LOCK;
use crate::log::log;
use crate::process::Process;
use crate::world::World;

/// The name of its process, and of its mutex.
pub(crate) const DISTANT: &str = "distant client";

/// More cleanups than a session runs at a time.
const CROWD: usize = 300;

/// Longer than any request of this client is polled.
const WAIT: Duration = Duration::from_secs(60);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// Begins at some time before `until`, and then takes about a minute.
    pub(crate) async fn run_distant(world: World, seed: u64, until: Instant) {
        let process = Process::new(DISTANT, &world.network);
        let mut client = Self::new(world, process.clone(), seed, until);
        sleep(client.part_of(until - Instant::now())).await;
        process.run(client.use_distant_lock()).await;
    }

    /// Holds the lock for longer than its lease, while other tasks of the session wait for it.
    async fn use_distant_lock(mut self) {
        let round_trip = self.one_of(&[1_000, 2_200, 2_600]);
        log!(self.world, "{DISTANT} begins, with round trips of {round_trip:?}");
        self.world.network.set_distance(DISTANT, round_trip / 2);
        let builder = self.world.deployment.session(0).response_timeout(RESPONSE_TIMEOUT);
        let connecting = builder.connect_timeout(Duration::from_secs(20)).connect();
        let Ok(session) = connecting.await else { return };
        self.sessions.push(session);

        let (label, since) = (self.next_label(), Instant::now());
        let lock = self.distant_lock(Duration::from_secs(30));
        let Ok(Some(guard)) = lock.try_acquire().await else { return };
        log!(self.world, "{label}: holds its own lock");
        for _ in 0..2 {
            self.replace_waiter(round_trip).await;
        }
        if !self.world.checker.calls_hit(&label, since) {
            self.world.checker.check_lasts(&label, since, guard.is_held());
        }
        if self.one_in(2) {
            self.give_up_during_outage().await;
        }
    }

    /// One waiter leaves and the next one comes, while a crowd of cleanups delays the checks.
    async fn replace_waiter(&mut self, round_trip: Duration) {
        let (label, lock) = (self.next_label(), self.distant_lock(Duration::from_millis(300)));
        let second_comes = round_trip + self.part_of(round_trip);
        let crowd_comes = second_comes + self.part_of(round_trip / 2);
        let first_leaves = crowd_comes + self.part_of(round_trip / 2);
        log!(self.world, "{label}: comes in {second_comes:?}, and replaces another waiter");
        let second = async {
            sleep(second_comes).await;
            lock.acquire_within(WAIT).await
        };
        let crowd = async {
            sleep(crowd_comes).await;
            self.drop_requests().await;
        };
        let others = async {
            drop(tokio::join!(timeout(first_leaves, lock.acquire_within(WAIT)), crowd));
            sleep(round_trip * 2).await;
            // A check may have to connect and to load its script, and a pause follows it.
            let within = round_trip * 3 + Duration::from_secs(1);
            // At a new master, checks wait for the greeting and the reclaim. Each of these has to load its script.
            let recovery = RESPONSE_TIMEOUT + Duration::from_secs(1) + round_trip * 4;
            self.world.checker.expect_check(&label, &self.sessions[0], within, recovery).await;
        };
        tokio::select! {
            acquired = second => log!(self.world, "{label}: stops waiting: {acquired:?}"),
            () = others => {}
        }
    }

    async fn give_up_during_outage(&mut self) {
        log!(self.world, "{DISTANT} has no network, and drops {CROWD} requests");
        for server in self.world.deployment.servers() {
            server.silence_process(DISTANT, AFTERMATH * 2);
        }
        self.drop_requests().await;
        self.world.checker.expect_cleanup(DISTANT, &self.sessions[0], 1).await;
    }

    fn distant_lock(&self, lease: Duration) -> Mutex {
        let (name, options) = (Name::in_group(LOCK, DISTANT), LockOptions::default().lease(lease));
        Mutex::with_options(&self.sessions[0], name, options).expect("legal options")
    }

    /// Begins a crowd of requests and drops them, so that the session has to cancel each of them. Each is for another
    /// lock, or admission control would hold back all but the first few.
    async fn drop_requests(&self) {
        for number in 0..CROWD {
            let name = Name::in_group(LOCK, format!("{DISTANT} {number}"));
            let options = LockOptions::default().lease(Duration::from_millis(300));
            let lock =
                Mutex::with_options(&self.sessions[0], name, options).expect("legal options");
            drop(drop_after(1, lock.try_acquire()).await);
        }
    }
}
