//! The polls of latches follow the same rule as checks. Those of job queues don't.

use futures_util::future::join_all;
use leasehold_latch::{Latch, LatchOptions};
use leasehold_queue::{Delivery, PartitionedQueue};
use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::scene::{CROWD, ON_TIME, Scene, Trouble, in_each_trouble};
use crate::client::spawn;

struct Batches {
    scene: Scene,
    /// The holder's latches.
    latches: Vec<Latch>,
    waiters: Vec<JoinHandle<()>>,
}

fn wait(client: &Client, number: u32) -> JoinHandle<()> {
    let latch = Latch::new(client.session(), format!("{number}")).unwrap();
    spawn(client, async move { latch.wait_within(HOUR).await.unwrap() })
}

impl Batches {
    /// The client waits for `count` latches.
    async fn start(rig: &Rig, trouble: Trouble, count: u32) -> Self {
        Self::with_options(rig, trouble, count, LatchOptions::default()).await
    }

    /// The holder arms them with these options.
    async fn with_options(rig: &Rig, trouble: Trouble, count: u32, options: LatchOptions) -> Self {
        let scene = Scene::new(rig, rig.client().await, trouble, 0).await;
        let latch = |number| {
            Latch::with_options(scene.holder.session(), format!("{number}"), options.clone())
                .unwrap()
        };
        let latches: Vec<_> = (0..count).map(latch).collect();
        scene.holder.run(join_all(latches.iter().map(async |it| it.arm(1).await.unwrap()))).await;
        let waiters = (0..count).map(|number| wait(&scene.client, number)).collect();
        sleep(2 * SECOND).await;
        Self { scene, latches, waiters }
    }

    /// Opens all latches, and checks that their waiters wake on time.
    async fn finish(self, rig: &Rig) {
        let counts = self.latches.iter().map(async |it| it.count_down().await.unwrap());
        self.scene.holder.run(join_all(counts)).await;
        let opened = Instant::now();
        join_all(self.waiters).await.into_iter().for_each(Result::unwrap);
        assert!(opened.elapsed() < ON_TIME, "{:?}", opened.elapsed());
        rig.lose_data().await;
    }
}

async fn looks_in_three_seconds(client: &Client) -> u64 {
    let before = client.session().statistics().looks;
    sleep(3 * SECOND).await;
    client.session().statistics().looks - before
}

/// The waiters need their messages after twice the deadline of a registration.
#[test]
fn polls_give_way_and_keep_their_registrations() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let batches = Batches::start(rig, trouble, CROWD).await;
        let looks = looks_in_three_seconds(&batches.scene.client).await;
        assert_eq!(looks < 2 * u64::from(CROWD), trouble.slows_server(), "{looks} polls");
        sleep(15 * SECOND).await;
        batches.finish(rig).await;
    });
}

#[test]
fn four_dozen_latches_are_polled_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let batches = Batches::start(rig, trouble, 48).await;
        let looks = looks_in_three_seconds(&batches.scene.client).await;
        assert!(looks >= 3 * 48, "{looks} polls");
        batches.finish(rig).await;
    });
}

/// A task has to learn from a poll which generation it waits for, or no message could end its wait.
#[test]
fn new_waiter_is_polled_at_once() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let mut batches = Batches::start(rig, trouble, CROWD).await;
        let client = &batches.scene.client;
        let before = client.session().statistics().looks;
        batches.waiters.extend((0..CROWD).map(|number| wait(client, number)));
        sleep(ON_TIME).await;
        assert!(client.session().statistics().looks - before >= u64::from(CROWD));
        batches.finish(rig).await;
    });
}

#[test]
fn new_subscription_brings_a_poll() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let batches = Batches::start(rig, trouble, CROWD).await;
        let (client, (_, server)) = (&batches.scene.client, rig.simulation());
        let before = client.session().statistics().looks;
        rig.connections(client)
            .into_iter()
            .filter(|id| server.is_subscribed(*id))
            .for_each(|id| server.cut(id));
        sleep(10 * MS + ON_TIME).await;
        assert!(client.session().statistics().looks - before >= u64::from(CROWD));
        batches.finish(rig).await;
    });
}

/// If these polls gave way, the latches could open and expire between two of them.
#[test]
fn short_lived_latches_are_polled_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let options = LatchOptions::default().expires_after(7 * SECOND);
        let batches = Batches::with_options(rig, trouble, CROWD, options).await;
        let looks = looks_in_three_seconds(&batches.scene.client).await;
        assert!(looks >= 3 * u64::from(CROWD), "{looks} polls");
        batches.finish(rig).await;
    });
}

/// Only a poll finds a job whose backoff has ended. Each follows a second after the previous reply, whatever
/// `check_every` is.
#[test]
fn idle_worker_polls_all_partitions_on_time() {
    in_each_trouble(Kind::Mutex, async |rig, trouble| {
        let client = rig.client_with(|builder| builder.check_every(100 * MS)).await;
        let scene = Scene::new(rig, client, trouble, 0).await;
        let queue = PartitionedQueue::new(scene.client.session(), "q", 64).unwrap();
        let worker =
            spawn(&scene.client, async move { queue.work(1, async |_: Delivery| Ok(())).await });
        sleep(2 * SECOND).await;
        let looks = looks_in_three_seconds(&scene.client).await;
        assert!((2 * 64..=4 * 64).contains(&looks), "{looks} polls");
        worker.abort();
    });
}
