//! Measures a partitioned queue beside a single one: how evenly it loads a cluster, what it costs, and how long its jobs wait.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::queue::Delivery;
use leasehold::{PartitionedQueue, Session};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::*;
use crate::Result;
use crate::selection::Selection;
use crate::server::{Meter, Server, Usage, busy_machine};
use crate::table::{Table, quantile, ratio};

const SECOND: Duration = Duration::from_secs(1);
const ROUNDS: usize = 3;
const COLUMNS: [(&str, usize); 2] = [(ONE, 1), (TWELVE, 12)];

pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let mut table = Table::new(format!("{}.", busy_machine()?));
    let three = Server::cluster(3).await;
    let four = Server::cluster(4).await;
    for _ in 0..ROUNDS {
        for (column, count) in COLUMNS {
            let mut add = |row, figure| table.add([SECTION, row, column], figure);
            let (jobs, masters) = full_speed(&three, count).await?;
            let cpu = Vec::from_iter(masters.iter().map(|it| it.cpu.as_secs_f64()));
            add(CPU, cpu.iter().sum::<f64>() * 1e6 / jobs);
            add(CEILING, jobs / quantile(&cpu, 1.0));
            add(SHARE_OF_THREE, busiest(&masters));
            if !selection.skips([SECTION, SHARE_OF_FOUR, column]) {
                add(SHARE_OF_FOUR, busiest(&full_speed(&four, count).await?.1));
            }
        }
    }
    for (column, count) in COLUMNS {
        let masters = idle(&three, count).await?;
        table.add(
            [SECTION, IDLE_SCRIPTS, column],
            masters.iter().map(|it| it.commands).sum::<f64>() / 15.0,
        );
        let cpu: Duration = masters.iter().map(|it| it.cpu).sum();
        table.add([SECTION, IDLE_CPU, column], cpu.as_secs_f64() / 15.0 * 100.0);
    }
    drop(four);
    if !selection.skips([SECTION, LONG_WAIT, ONE]) {
        // These loads mostly sleep, so both run at the same time.
        let other = Server::cluster(3).await;
        let (one, twelve) = tokio::try_join!(waits(&three, 1), waits(&other, 12))?;
        for (column, waits) in [(ONE, one), (TWELVE, twelve)] {
            table.add([SECTION, MEDIAN_WAIT, column], quantile(&waits, 0.5));
            table.add([SECTION, LONG_WAIT, column], quantile(&waits, 0.99));
        }
    }
    for row in [CPU, CEILING, LONG_WAIT] {
        table.divide(
            [SECTION, row, &ratio(TWELVE, ONE)],
            [SECTION, row, TWELVE],
            [SECTION, row, ONE],
        );
    }
    Ok(table)
}

/// The scripts of the busiest master, as a multiple of an even share.
fn busiest(masters: &[Usage]) -> f64 {
    let scripts = Vec::from_iter(masters.iter().map(|it| it.commands));
    quantile(&scripts, 1.0) * scripts.len() as f64 / scripts.iter().sum::<f64>()
}

/// Keeps 200 jobs in the queue, each alone in its key. Returns how many have run, and the work of each master.
async fn full_speed(servers: &[Server], count: usize) -> Result<(f64, Vec<Usage>)> {
    const JOBS: u32 = 10_000;
    let mut fleet = Fleet::start(servers, count, 4, 240).await?;
    fleet.finished.add_permits(200);
    for key in 0..JOBS {
        fleet.finished.acquire().await?.forget();
        fleet.push(key, Duration::ZERO);
    }
    fleet.finished.acquire_many(200).await?.forget();
    Ok((JOBS.into(), fleet.stop().await?))
}

async fn idle(servers: &[Server], count: usize) -> Result<Vec<Usage>> {
    let fleet = Fleet::start(servers, count, 100, 16).await?;
    sleep(15 * SECOND).await;
    fleet.stop().await
}

/// For two minutes, 28 jobs a second of 3 to 9 s keep five workers with 48 slots each 70 % busy. They arrive at random
/// times, each for a key of its own.
async fn waits(servers: &[Server], count: usize) -> Result<Vec<f64>> {
    let mut fleet = Fleet::start(servers, count, 5, 48).await?;
    let mut random = fastrand::Rng::with_seed(1);
    let mut next = Instant::now();
    for key in 0..28 * 120 {
        next += SECOND.mul_f64(-(1.0 - random.f64()).ln() / 28.0);
        sleep_until(next).await;
        fleet.push(key, SECOND.mul_f64(3.0 + 6.0 * random.f64()));
    }
    fleet.finished.acquire_many(28 * 120).await?.forget();
    let waits = fleet.waits_ms.lock().expect("unpoisoned").clone();
    fleet.stop().await?;
    Ok(waits)
}

/// A producer and workers, as sessions of this process. One partition works exactly as a plain queue does.
struct Fleet {
    queue: PartitionedQueue,
    sessions: Vec<Session>,
    tasks: JoinSet<()>,
    meters: Vec<Meter>,
    /// Gets a permit for each job that has run.
    finished: Arc<Semaphore>,
    waits_ms: Arc<Mutex<Vec<f64>>>,
}

impl Fleet {
    async fn start(servers: &[Server], count: usize, workers: u32, slots: usize) -> Result<Self> {
        let connect =
            async || Session::cluster_builder(servers.iter().map(Server::url))?.connect().await;
        for server in servers {
            server.clear().await;
        }
        let producer = connect().await?;
        let mut fleet = Self {
            queue: PartitionedQueue::new(&producer, "webhooks", count)?,
            sessions: vec![producer],
            tasks: JoinSet::new(),
            meters: Vec::new(),
            finished: Arc::new(Semaphore::new(0)),
            waits_ms: Arc::default(),
        };
        for _ in 0..workers {
            fleet.add_worker(connect().await?, slots)?;
            sleep(SECOND / workers).await;
        }
        for server in servers {
            fleet.meters.push(Meter::connect(&[server.url()], &["eval", "evalsha"]).await);
        }
        Ok(fleet)
    }

    fn add_worker(&mut self, session: Session, slots: usize) -> Result<()> {
        let queue = PartitionedQueue::new(&session, "webhooks", self.queue.partitions().len())?;
        let (finished, waits_ms) = (self.finished.clone(), self.waits_ms.clone());
        let handler = async move |job: Delivery| {
            waits_ms.lock().expect("unpoisoned").push(job.age().as_secs_f64() * 1000.0);
            sleep(Duration::from_millis(str::from_utf8(job.payload())?.parse()?)).await;
            finished.add_permits(1);
            Ok(())
        };
        self.tasks.spawn(async move { queue.work(slots, handler).await.expect("valid slots") });
        self.sessions.push(session);
        Ok(())
    }

    fn push(&mut self, key: u32, duration: Duration) {
        let queue = self.queue.clone();
        let payload = format!("{:0100}", duration.as_millis());
        self.tasks.spawn(async move {
            queue.push(&format!("customer-{key}"), payload).await.expect("a push")
        });
    }

    /// Returns the work of each master since the start.
    async fn stop(mut self) -> Result<Vec<Usage>> {
        let mut masters = Vec::new();
        for meter in &mut self.meters {
            masters.push(meter.end_phase().await);
        }
        for session in self.sessions {
            session.drain(20 * SECOND).await?;
        }
        Ok(masters)
    }
}
