//! A worker: one process of the shop. A service would use leasehold in the same way.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Instant;

use leasehold::{AcquireError, LockOptions, Mutex, ReleaseError, Session};
use tokio::task::{JoinSet, yield_now};

use crate::Failure;
use crate::database::Database;
use crate::message::Message;
use crate::orders::{self, Order};
use crate::program::{Instructions, redis_url};
use crate::scenario::{Scenario, TASKS, WORKERS};
use crate::script::ScriptShop;
use crate::shop::{Sale, Shop};

/// The worker that holds a lock when [something goes wrong](Scenario::has_fault).
pub const VICTIM: usize = 0;

/// The job that a worker gets on its command line.
#[derive(Clone, Debug)]
pub struct Job {
    /// The scenario.
    pub scenario: Scenario,
    /// The worker's number, from 0.
    pub worker: usize,
    /// The orders to sell, by their index. The workers share them.
    pub orders: Range<usize>,
    /// The folder for SQLite files.
    pub folder: PathBuf,
    /// The name of the shop.
    pub shop: String,
}

/// The name of a product's lock.
pub fn lock_name(product: &str) -> String {
    format!("flash-sale:{product}")
}

/// Sells this worker's share of the orders.
///
/// # Errors
/// Redis or the database failed, or the parent has exited.
pub async fn run(job: &Job) -> Result<(), Failure> {
    match job.scenario {
        Scenario::Unprotected | Scenario::Transaction | Scenario::Script => job.work(None).await,
        // One session per process: its tasks share the connections and the renewal of their locks.
        Scenario::Lock | Scenario::FrozenWorker | Scenario::KilledRedis => {
            // The sale pauses workers on purpose, and counts their losses itself.
            let builder = Session::builder(&redis_url()?)?.on_event(|_| ());
            builder.run(async |session| job.work(Some(&session)).await).await
        }
    }
}

impl Job {
    async fn work(&self, session: Option<&Session>) -> Result<(), Failure> {
        let mut clerks = Vec::new();
        for _ in 0..TASKS {
            clerks.push(self.clerk(session).await?);
        }
        let mut instructions = Instructions::new()?;
        Message::Ready.send()?;
        if instructions.next().await?.is_none() {
            return Ok(());
        }
        let mut shares = self.shares();
        let mut sales = Vec::new();
        if self.scenario.has_fault() && self.worker == VICTIM {
            // Before the other tasks begin, because one of them could be frozen in the middle of a transaction.
            sales.push(clerks[0].sell(shares[0].remove(0), Some(&mut instructions)).await?);
        }
        let mut tasks = JoinSet::new();
        for (clerk, share) in clerks.into_iter().zip(shares) {
            tasks.spawn(clerk.sell_all(share));
        }
        while let Some(sold) = tokio::select! {
            sold = tasks.join_next() => sold,
            // Interrupted: dropping the tasks releases their locks.
            _ = instructions.next() => return Ok(()),
        } {
            sales.extend(sold??);
        }
        // Report the orders after the sale, because reporting takes time.
        Message::Done.send()?;
        Ok(sales.iter().try_for_each(Message::send)?)
    }

    async fn clerk(&self, session: Option<&Session>) -> Result<Clerk, Failure> {
        if self.scenario == Scenario::Script {
            return Ok(Clerk::Script(ScriptShop::open(&redis_url()?, &self.shop).await?));
        }
        let shop = Shop(Database::open(&self.folder, &self.shop).await?);
        if self.scenario == Scenario::Transaction {
            return Ok(Clerk::Transaction(shop));
        }
        let lock = session.map(|session| (session.clone(), self.scenario.options()));
        Ok(Clerk::Database(Box::new(Desk { shop, lock })))
    }

    /// The orders for each task.
    fn shares(&self) -> Vec<Vec<Order>> {
        let orders = &orders::all()[self.orders.clone()];
        let share =
            |task| orders.iter().skip(self.worker + task * WORKERS).step_by(WORKERS * TASKS);
        (0..TASKS).map(|task| share(task).copied().collect()).collect()
    }
}

/// Sells the orders of one task, over its own connection.
enum Clerk {
    Script(ScriptShop),
    Transaction(Shop),
    Database(Box<Desk>),
}

impl Clerk {
    async fn sell_all(mut self, orders: Vec<Order>) -> Result<Vec<Message>, Failure> {
        let mut sales = Vec::new();
        for order in orders {
            sales.push(self.sell(order, None).await?);
        }
        Ok(sales)
    }

    /// Sells one order. With `freeze`, it stops between the read and the write until the parent lets it continue.
    async fn sell(
        &mut self,
        order: Order,
        freeze: Option<&mut Instructions>,
    ) -> Result<Message, Failure> {
        let begin = Instant::now();
        let sold = match self {
            Self::Script(shop) => shop.sell(order).await?,
            Self::Transaction(shop) => shop.sell_at_once(order).await?,
            Self::Database(desk) => desk.sell(order, freeze).await?,
        };
        Ok(Message::Order { sold, took: begin.elapsed() })
    }
}

/// Sells by reading the stock, computing the new one and writing it, under a lock if there is one.
struct Desk {
    shop: Shop,
    lock: Option<(Session, LockOptions)>,
}

impl Desk {
    /// Acquires the lock, and passes its fencing token to the database with every read and write.
    async fn sell(
        &mut self,
        order: Order,
        mut freeze: Option<&mut Instructions>,
    ) -> Result<bool, Failure> {
        let Some((session, options)) = self.lock.clone() else {
            return Ok(self.read_and_write(order, None, freeze).await? == Sale::Sold);
        };
        // One lock per product, not one for the whole shop.
        let mutex = Mutex::with_options(&session, lock_name(order.product), options)?;
        loop {
            let guard = match mutex.acquire().await {
                Ok(guard) => guard,
                // The lock was granted, but this process was frozen and its lease has nearly ended. Try again.
                Err(AcquireError::ValidityTooShort { .. }) => continue,
                Err(error) => return Err(error.into()),
            };
            // A service would use `guard.while_held(…)`, which stops the work when the lock is lost. This example
            // continues without it, to show that the fencing check protects the data anyway.
            let token = guard.fencing_token().as_i64();
            let sale = self.read_and_write(order, Some(token), freeze.take()).await;
            if let Err(ReleaseError::Lost(_)) = guard.release().await {
                Message::LockLost.send()?;
            }
            match sale? {
                Sale::Sold => return Ok(true),
                Sale::Refused => return Ok(false),
                Sale::Stale => {} // nothing was changed: acquire the lock again and retry
            }
        }
    }

    async fn read_and_write(
        &mut self,
        order: Order,
        token: Option<i64>,
        freeze: Option<&mut Instructions>,
    ) -> Result<Sale, Failure> {
        let Some(stock) = self.shop.stock(order.product, token).await? else {
            return Ok(Sale::Stale);
        };
        if let (Some(instructions), Some(token)) = (freeze, token) {
            Message::Inside { product: order.product.to_owned(), token }.send()?;
            instructions.next().await?; // the parent freezes this process here, or kills Redis
        }
        // A service would do some work here. Let other tasks run.
        yield_now().await;
        if stock >= order.quantity {
            match self.shop.sell(order, stock - order.quantity, token).await? {
                Sale::Sold => return Ok(Sale::Sold),
                Sale::Stale => {
                    Message::StaleWrite.send()?;
                    return Ok(Sale::Stale);
                }
                Sale::Refused => {}
            }
        }
        // If the reply to an earlier attempt was lost, the order may already be sold.
        let is_sold = self.shop.has_sold(order).await?;
        Ok(if is_sold { Sale::Sold } else { Sale::Refused })
    }
}
