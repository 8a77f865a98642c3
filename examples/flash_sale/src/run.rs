//! The parent's side of the flash sale: it starts the workers, collects their results, freezes one of them, and
//! kills Redis.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use leasehold::{Mutex, Session};
use rustix::process::Signal;

use crate::Failure;
use crate::board::Board;
use crate::crew::Crew;
use crate::database::Database;
use crate::message::Message;
use crate::orders::{self, Order};
use crate::program::redis_url;
use crate::redis::OwnRedis;
use crate::report::{Fault, Record};
use crate::scenario::{STOCK_PERCENT, Scenario, WORKERS};
use crate::script::ScriptShop;
use crate::shop::{Book, Shop};
use crate::worker::{VICTIM, lock_name};

/// The first argument of a worker process.
pub const WORKER: &str = "worker";

/// The scenarios without a fault run in turns, each with a part of the orders. That way, other load on the machine
/// slows all of them alike.
const TURNS: usize = 5;

/// The time limit of one turn, which usually takes a few seconds.
const TIMEOUT: Duration = Duration::from_secs(120);

/// How often to check whether another worker has acquired the lock of the frozen one.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A flash sale, with a separate shop for each scenario.
#[derive(Debug)]
pub struct FlashSale<'a> {
    orders: Vec<Order>,
    stock: BTreeMap<&'static str, i64>,
    folder: &'a Path,
}

impl<'a> FlashSale<'a> {
    /// Prepares a sale of the first `count` orders. SQLite files go into `folder`.
    pub fn new(count: usize, folder: &'a Path) -> Self {
        let mut orders = orders::all();
        orders.truncate(count);
        let mut stock = orders::demand(&orders);
        stock.values_mut().for_each(|discs| *discs = (*discs * STOCK_PERCENT / 100).max(1));
        Self { orders, stock, folder }
    }

    /// Runs all scenarios, and starts their workers in `crew`.
    ///
    /// # Errors
    /// A worker failed or took too long.
    pub async fn run(&self, crew: &mut Crew) -> Result<Vec<Record>, Failure> {
        let count = self.orders.len();
        let board = Board::new(Scenario::ALL.map(|scenario| (scenario.title(), count)));
        let mut records = Scenario::ALL.map(Record::new);
        let healthy = records.iter().take_while(|it| !it.scenario.has_fault()).count();
        for record in &records {
            self.create(record.scenario).await?;
        }
        let turn = count.div_ceil(TURNS);
        for begin in (0..count).step_by(turn) {
            for (row, record) in records[..healthy].iter_mut().enumerate() {
                self.sell(begin..count.min(begin + turn), record, crew).await?;
                board.set_progress(row, record.latencies.len());
            }
        }
        for (row, record) in records.iter_mut().enumerate().skip(healthy) {
            self.sell(0..count, record, crew).await?;
            board.set_progress(row, count);
        }
        for record in &mut records {
            record.books = self.books(record.scenario).await?;
        }
        Ok(records.into())
    }

    async fn sell(
        &self,
        orders: Range<usize>,
        record: &mut Record,
        crew: &mut Crew,
    ) -> Result<(), Failure> {
        let folder = self.folder.to_str().ok_or("the path is not valid UTF-8")?;
        let [begin, end] = [orders.start, orders.end].map(|index| index.to_string());
        let (scenario, shop) = (record.scenario, shop_name(record.scenario));
        let kills_redis = matches!(scenario, Scenario::KilledRedis);
        let mut redis = if kills_redis { Some(OwnRedis::start(self.folder).await?) } else { None };
        let url = redis.as_ref().map_or_else(redis_url, |it| Ok(it.url()))?;
        let mut workers = Vec::new();
        for worker in 0..WORKERS {
            let worker = worker.to_string();
            let job = [WORKER, scenario.key(), &worker, &begin, &end, folder, &shop];
            workers.push(crew.start(&url, job)?);
        }
        let collecting = self.collect(crew, &workers, orders.len(), record, redis.as_mut());
        tokio::time::timeout(TIMEOUT, collecting)
            .await
            .map_err(|_| format!("{}: not finished after {TIMEOUT:?}", scenario.title()))??;
        // Otherwise the workers of all turns would stay, and their pipes exceed a low limit of open files.
        crew.stop().await
    }

    async fn collect(
        &self,
        crew: &mut Crew,
        workers: &[usize],
        orders: usize,
        record: &mut Record,
        own_redis: Option<&mut OwnRedis>,
    ) -> Result<(), Failure> {
        for _ in workers {
            expect(crew, &Message::Ready).await?;
        }
        let begin = Instant::now();
        if let Some(redis) = own_redis {
            record.fault = Some(kill_redis(redis, crew, workers).await?);
        } else if record.scenario == Scenario::FrozenWorker {
            record.fault = Some(self.freeze_a_worker(crew, workers).await?);
        } else {
            resume(crew, workers).await?;
        }
        let (mut running, all) = (workers.len(), record.latencies.len() + orders);
        while running > 0 || record.latencies.len() < all {
            match crew.next_line().await?.1.parse()? {
                Message::StaleWrite => record.stale_writes += 1,
                Message::LockLost => record.locks_lost += 1,
                Message::Order { sold, took } => record.order(sold, took),
                Message::Done => {
                    running -= 1;
                    if running == 0 {
                        record.elapsed += begin.elapsed();
                    }
                }
                message @ (Message::Ready | Message::Inside { .. }) => {
                    return Err(format!("unexpected message from a worker: {message}").into());
                }
            }
        }
        Ok(())
    }

    /// Freezes a worker between its read and its write, until another worker has acquired the same lock.
    async fn freeze_a_worker(&self, crew: &mut Crew, workers: &[usize]) -> Result<Fault, Failure> {
        let (victim, others) = (workers[VICTIM], &workers[VICTIM + 1..]);
        let (product, token) = stop_inside(crew, victim).await?;
        crew.signal(victim, Signal::STOP)?;
        let begin = Instant::now();
        resume(crew, others).await?;
        let mut shop = Shop(self.database(Scenario::FrozenWorker).await?);
        // The fence rises when another worker has acquired the lock and read the stock.
        while shop.fence(&product).await? <= token {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        crew.signal(victim, Signal::CONT)?;
        let lasted = begin.elapsed();
        resume(crew, &[victim]).await?;
        Ok(Fault { product, lasted })
    }

    async fn database(&self, scenario: Scenario) -> Result<Database, Failure> {
        Database::open(self.folder, &shop_name(scenario)).await
    }

    async fn create(&self, scenario: Scenario) -> Result<(), Failure> {
        if scenario == Scenario::Script {
            return script_shop().await?.create(&self.stock).await;
        }
        Shop::create(self.database(scenario).await?, &self.stock).await?;
        Ok(())
    }

    async fn books(&self, scenario: Scenario) -> Result<Vec<Book>, Failure> {
        let mut books = Vec::new();
        if scenario == Scenario::Script {
            let mut shop = script_shop().await?;
            for (product, initial) in &self.stock {
                books.push(shop.book(product, *initial, &self.orders).await?);
            }
        } else {
            let mut shop = Shop(self.database(scenario).await?);
            for (product, initial) in &self.stock {
                books.push(shop.book(product, *initial).await?);
            }
        }
        Ok(books)
    }

    /// Deletes the shops' data from Redis and PostgreSQL.
    ///
    /// # Errors
    /// A server failed.
    pub async fn remove(&self) -> Result<(), Failure> {
        script_shop().await?.remove(self.stock.keys().copied()).await?;
        for scenario in Scenario::ALL.into_iter().filter(|scenario| *scenario != Scenario::Script) {
            self.database(scenario).await?.remove().await?;
        }
        Ok(())
    }
}

/// Lets a worker run until it is between its read and its write. Returns the product that it has locked, and its token.
async fn stop_inside(crew: &mut Crew, worker: usize) -> Result<(String, i64), Failure> {
    resume(crew, &[worker]).await?;
    let Message::Inside { product, token } = crew.next_line().await?.1.parse()? else {
        return Err("the worker did not stop before its write".into());
    };
    Ok((product, token))
}

/// Kills Redis while a worker holds a lock and others want it. That worker writes only when the new server grants locks again.
async fn kill_redis(
    redis: &mut OwnRedis,
    crew: &mut Crew,
    workers: &[usize],
) -> Result<Fault, Failure> {
    let (victim, others) = (workers[VICTIM], &workers[VICTIM + 1..]);
    let (product, _) = stop_inside(crew, victim).await?;
    resume(crew, others).await?;
    redis.crash().await?;
    let begin = Instant::now();
    let lasted = Session::run(redis.url(), async |session| {
        Mutex::new(&session, "a free lock")?.acquire_within(TIMEOUT).await?.release().await?;
        let lasted = begin.elapsed();
        match Mutex::new(&session, lock_name(&product))?.try_acquire().await? {
            None => Ok(lasted),
            Some(_) => Err(Failure::from(format!("the lock on {product} has two holders"))),
        }
    });
    let lasted = lasted.await?;
    resume(crew, &[victim]).await?;
    Ok(Fault { product, lasted })
}

async fn script_shop() -> Result<ScriptShop, Failure> {
    ScriptShop::open(&redis_url()?, &shop_name(Scenario::Script)).await
}

/// The name contains the process ID, because several sales may run at the same time.
fn shop_name(scenario: Scenario) -> String {
    format!("flash_sale_{}_{}", std::process::id(), scenario.key())
}

async fn expect(crew: &mut Crew, message: &Message) -> Result<(), Failure> {
    let (worker, line) = crew.next_line().await?;
    if line.parse::<Message>()? == *message {
        return Ok(());
    }
    Err(format!("worker {worker} sent \"{line}\" instead of \"{message}\"").into())
}

/// Lets workers continue that wait for their parent.
async fn resume(crew: &mut Crew, workers: &[usize]) -> Result<(), Failure> {
    for worker in workers {
        crew.send(*worker, "").await?;
    }
    Ok(())
}
