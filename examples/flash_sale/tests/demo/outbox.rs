//! The guide's outbox, with its own SQL. It is in this suite, which runs on both SQLite and PostgreSQL.

use leasehold::QueueOptions;
use leasehold_tests::Server;
use leasehold_tests::markdown::code_block;
use leasehold_tests::scene::session;

include!("../../../../tests/tests/simulated/job_queue/recipes/outbox.rs");

const PAGE: &str = include_str!("../../../../crates/leasehold/src/guide/queue_recipes.md");

enum Database {
    Sqlite(rusqlite::Connection),
    Postgres(tokio_postgres::Client),
}

impl Database {
    async fn connect(folder: &std::path::Path) -> Result<Self, Error> {
        let Ok(url) = std::env::var("POSTGRES_URL") else {
            return Ok(Self::Sqlite(rusqlite::Connection::open(folder.join("outbox"))?));
        };
        let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        let schema = format!("{:?}", folder.file_name().ok_or("no name")?);
        client
            .batch_execute(&format!(
                "CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}"
            ))
            .await?;
        Ok(Self::Postgres(client))
    }

    /// The guide's statement that begins with this word.
    fn statement(&self, verb: &str) -> &'static str {
        let title = if matches!(self, Self::Sqlite(_)) { "-- SQLite" } else { "-- PostgreSQL" };
        let block = code_block(PAGE, title);
        block[block.find(verb).expect("a statement")..].split_once(';').expect("its end").0
    }

    async fn run(&self, sql: &str) -> Result<(), Error> {
        match self {
            Self::Sqlite(it) => Ok(it.execute_batch(sql)?),
            Self::Postgres(it) => Ok(it.batch_execute(sql).await?),
        }
    }

    async fn insert(&self, key: &str, body: u32) -> Result<(), Error> {
        let bytes = if matches!(self, Self::Sqlite(_)) { "blob" } else { "bytea" };
        self.run(&format!(
            "INSERT INTO outbox (key, body) VALUES ('{key}', CAST('{body}' AS {bytes}))"
        ))
        .await
    }
}

impl Outbox for Database {
    async fn oldest_except(&self, keys: &[String]) -> Result<Vec<Row>, Error> {
        let sql = self.statement("SELECT");
        Ok(match self {
            Self::Sqlite(it) => it
                .prepare(sql)?
                .query_map([format!("{keys:?}")], |row| {
                    Ok(Row { job_id: row.get(0)?, key: row.get(1)?, body: row.get(2)? })
                })?
                .collect::<Result<_, _>>()?,
            Self::Postgres(it) => {
                let rows = it.query(sql, &[&keys]).await?.into_iter();
                rows.map(|row| Row { job_id: row.get(0), key: row.get(1), body: row.get(2) })
                    .collect()
            }
        })
    }

    async fn delete(&self, job_id: &str) -> Result<(), Error> {
        match self {
            Self::Sqlite(it) => Ok(it.execute(self.statement("DELETE"), [job_id]).map(drop)?),
            Self::Postgres(it) => {
                Ok(it.execute(self.statement("DELETE"), &[&job_id]).await.map(drop)?)
            }
        }
    }
}

async fn bodies(queue: &JobQueue, key: &str) -> Result<Vec<u32>, Error> {
    queue
        .jobs(key, None)
        .await?
        .jobs
        .iter()
        .map(|job| Ok(str::from_utf8(&job.payload)?.parse()?))
        .collect()
}

/// SQLite reuses the positions of deleted rows, and a sequence goes back after a restore.
#[tokio::test]
async fn reused_positions_lose_no_event() -> Result<(), Error> {
    let (server, folder) = (Server::start(), tempfile::tempdir()?);
    let queue = JobQueue::new(&session(&server.url()).await, "q")?;
    let outbox = Database::connect(folder.path()).await?;
    outbox.run(outbox.statement("CREATE")).await?;
    for event in 0..50 {
        outbox.insert("acme", event).await?;
        relay(&outbox, &queue).await?;
        if matches!(outbox, Database::Postgres(_)) {
            outbox.run("ALTER TABLE outbox ALTER position RESTART").await?;
        }
    }
    assert_eq!(bodies(&queue, "acme").await?, Vec::from_iter(0..50));
    Ok(())
}

#[tokio::test]
async fn two_writers_and_relays_keep_the_order_beside_a_full_key() -> Result<(), Error> {
    let (server, folder) = (Server::start(), tempfile::tempdir()?);
    let options = QueueOptions::default().max_backlog(100_000);
    let queue = JobQueue::with_options(&session(&server.url()).await, "q", options)?;
    let [one, other] =
        &[Database::connect(folder.path()).await?, Database::connect(folder.path()).await?];
    one.run(one.statement("CREATE")).await?;
    for (event, writer) in (0..250).zip([one, other].into_iter().cycle()) {
        writer.insert(if event < 200 { "full" } else { "acme" }, event).await?;
    }
    tokio::try_join!(relay(one, &queue), relay(other, &queue))?;
    assert_eq!(bodies(&queue, "acme").await?, Vec::from_iter(200..250));
    let mut of_full_key = Vec::new();
    for _ in 0..4 {
        of_full_key.extend(bodies(&queue, "full").await?);
        queue.clear("full").await?;
        relay(one, &queue).await?;
    }
    assert_eq!(of_full_key, Vec::from_iter(0..200));
    assert!(one.oldest_except(&[]).await?.is_empty());
    Ok(())
}
