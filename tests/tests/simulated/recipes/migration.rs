//! The recipe "Run a migration once at start-up".

use std::cell::Cell;

use futures_util::future::join_all;
use leasehold_leader::{FencingToken, Role, Session};
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{MINUTE, SECOND};
use tokio::time::{sleep, timeout};

use super::{Error, assert_is_tested, code_blocks};
use crate::client::play;

async fn migrate_once(session: &Session, db: &impl Database) -> Result<(), Error> {
    if db.is_migrated().await? {
        return Ok(());
    }
    let role = Role::new(session, "migration")?.on_error(|error| eprintln!("migration: {error}"));
    role.run(|term| async move {
        // Another process may have finished while this one waited.
        if db.is_migrated().await? { Ok(()) } else { db.migrate(term.fencing_token()).await }
    })
    .await?
}

/// Stands for your database.
trait Database {
    async fn is_migrated(&self) -> Result<bool, Error>;
    async fn migrate(&self, token: FencingToken) -> Result<(), Error>;
}

#[derive(Default)]
struct Schema {
    attempts: Cell<u32>,
    fails_once: Cell<bool>,
    is_migrated: Cell<bool>,
    migrating: tokio::sync::Mutex<()>,
}

impl Database for Schema {
    async fn is_migrated(&self) -> Result<bool, Error> {
        Ok(self.is_migrated.get())
    }

    /// Outlasts the default `max_wait` and `hold_at_most`.
    async fn migrate(&self, _: FencingToken) -> Result<(), Error> {
        let _alone = self.migrating.try_lock().expect("one migration at a time");
        self.attempts.set(self.attempts.get() + 1);
        if self.fails_once.take() {
            return Err("the disk is full".into());
        }
        sleep(11 * MINUTE).await;
        self.is_migrated.set(true);
        Ok(())
    }
}

/// Returns whether the replica goes on to serve.
async fn start(replica: &Client, schema: &Schema) -> bool {
    let serves = replica.run(migrate_once(replica.session(), schema)).await.is_ok();
    assert_eq!(serves, schema.is_migrated.get());
    serves
}

#[test]
fn guide_shows_the_tested_code() {
    let page = include_str!("../../../../crates/leasehold/src/guide/leader.md");
    let (_, section) = page.split_once("## Run a migration").unwrap();
    assert_is_tested(code_blocks(section, "rust")[0], include_str!("migration.rs"));
}

#[test]
fn replicas_wait_for_one_long_migration() {
    play(Kind::Mutex, async |rig| {
        let replicas = [rig.client().await, rig.client().await, rig.client().await];
        let schema = Schema::default();
        assert_eq!(join_all(replicas.iter().map(|it| start(it, &schema))).await, [true; 3]);
        assert_eq!(schema.attempts.get(), 1);

        rig.stop();
        assert!(timeout(SECOND, start(&replicas[0], &schema)).await.expect("it needs no Redis"));
        rig.start_again();
    });
}

#[test]
fn next_replica_repeats_a_failed_migration() {
    play(Kind::Mutex, async |rig| {
        let [one, other] = [rig.client().await, rig.client().await];
        let schema = Schema { fails_once: true.into(), ..Schema::default() };
        let (one_serves, other_serves) = tokio::join!(start(&one, &schema), start(&other, &schema));
        assert_ne!(one_serves, other_serves);
        assert_eq!(schema.attempts.get(), 2);
    });
}

#[test]
fn next_replica_repeats_a_dropped_or_killed_migration() {
    play(Kind::Mutex, async |rig| {
        for is_killed in [false, true] {
            let [first, next] = [rig.client().await, rig.client().await];
            let schema = Schema::default();
            let mut migrating = Box::pin(start(&first, &schema));
            timeout(SECOND, &mut migrating).await.unwrap_err();
            if is_killed {
                rig.kill(&first);
            }
            drop(migrating);
            assert!(start(&next, &schema).await);
            assert_eq!(schema.attempts.get(), 2);
        }
    });
}

#[test]
fn outage_moves_the_migration_without_an_overlap() {
    play(Kind::Mutex, async |rig| {
        let [first, next] = [rig.client().await, rig.client().await];
        let schema = Schema::default();
        let serve = tokio::join!(start(&first, &schema), async {
            sleep(SECOND).await;
            rig.silence(&first, MINUTE);
            start(&next, &schema).await
        });
        assert_eq!(serve, (true, true));
        assert_eq!(schema.attempts.get(), 2);
    });
}
