//! The recipe "Limits that come from a table".

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use leasehold::{ConfigError, Semaphore, Session};
use leasehold_leader::Role;
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{MINUTE, SECOND};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::Error;
use crate::client::{play, spawn};

/// Long enough for the next pass over the table.
const PASS: Duration = Duration::from_secs(11);

fn customer_limit(session: &Session, customer: &str, limit: u32) -> Result<Semaphore, ConfigError> {
    Semaphore::new(session, format!("customer:{customer}"), limit)
}

async fn apply_limit(session: &Session, customer: &str, limit: u32) -> Result<(), Error> {
    let semaphore = customer_limit(session, customer, limit)?;
    if semaphore.usage().await?.limit != limit {
        semaphore.set_limit(limit).await?;
    }
    Ok(())
}

async fn follow_table(session: &Session, table: &impl Table) -> Result<(), Error> {
    let role = Role::new(session, "limits")?.on_error(|error| eprintln!("limits: {error}"));
    role.run(|_| async move {
        loop {
            let rows = table.limits().await.inspect_err(|error| eprintln!("limits: {error}"));
            for (customer, limit) in rows.unwrap_or_default() {
                if let Err(error) = apply_limit(session, &customer, limit).await {
                    eprintln!("the limit of {customer}: {error}");
                }
            }
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    })
    .await?
}

/// Stands for your database. Give the query a timeout.
trait Table {
    async fn limits(&self) -> Result<Vec<(String, u32)>, Error>;
}

/// A table with one valid row, which comes after an invalid one.
struct Plans {
    limit: AtomicU32,
    is_down: AtomicBool,
}

impl Plans {
    fn new(limit: u32) -> Arc<Self> {
        Arc::new(Self { limit: limit.into(), is_down: false.into() })
    }
}

impl Table for Plans {
    async fn limits(&self) -> Result<Vec<(String, u32)>, Error> {
        if self.is_down.load(Relaxed) {
            return Err("the database is down".into());
        }
        Ok(vec![("suspended".into(), 0), ("1".into(), self.limit.load(Relaxed))])
    }
}

fn follow(replica: &Client, plans: &Arc<Plans>) -> JoinHandle<Result<(), Error>> {
    let session = replica.session().clone();
    let plans = Arc::clone(plans);
    spawn(replica, async move { follow_table(&session, &*plans).await })
}

/// How many permits the customer gets through a replica that has cached the limit 2.
async fn usable(replica: &Client) -> u32 {
    let semaphore = customer_limit(replica.session(), "1", 2).unwrap();
    let mut permits = Vec::new();
    while let Some(permit) = semaphore.try_acquire().await.unwrap() {
        permits.push(permit);
    }
    let count = permits.len().try_into().unwrap();
    for permit in permits {
        permit.release().await.unwrap();
    }
    count
}

#[test]
fn limit_follows_the_table_beside_an_idle_replica() {
    play(Kind::OnePermit, async |rig| {
        let [busy, idle] = [rig.client().await, rig.client().await];
        let plans = Plans::new(2);
        let _following = [&busy, &idle].map(|replica| follow(replica, &plans));
        assert_eq!([usable(&busy).await, usable(&idle).await], [2, 2]);
        for limit in [6, 1, 3] {
            plans.limit.store(limit, Relaxed);
            sleep(PASS).await;
            assert_eq!(usable(&busy).await, limit);
        }
    });
}

#[test]
fn next_replica_follows_after_a_drop() {
    play(Kind::OnePermit, async |rig| {
        let [first, next] = [rig.client().await, rig.client().await];
        let plans = Plans::new(2);
        let leading = follow(&first, &plans);
        sleep(SECOND).await;
        let _waiting = follow(&next, &plans);
        assert_eq!(usable(&next).await, 2);
        plans.limit.store(6, Relaxed);
        leading.abort();
        sleep(SECOND).await;
        assert_eq!(usable(&next).await, 6);
    });
}

#[test]
fn limit_is_repaired_after_outages() {
    play(Kind::OnePermit, async |rig| {
        let replica = rig.client().await;
        let plans = Plans::new(6);
        let _following = follow(&replica, &plans);
        sleep(SECOND).await;
        rig.stop();
        sleep(MINUTE).await;
        plans.is_down.store(true, Relaxed);
        rig.start_again();
        sleep(PASS).await;
        assert_eq!(usable(&replica).await, 2, "the stale number has set the limit");
        plans.is_down.store(false, Relaxed);
        sleep(PASS).await;
        assert_eq!(usable(&replica).await, 6);
    });
}
