//! The shop's database: SQLite in a file, or a PostgreSQL server. Both run the same statements.

#[cfg(feature = "postgres")]
mod postgres;

use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, OptionalExtension, TransactionBehavior, params_from_iter};
use tokio::task::block_in_place;

use crate::Failure;
#[cfg(feature = "postgres")]
pub use postgres::Postgres;

/// How long a statement waits while another process writes.
const BUSY_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection to SQLite or PostgreSQL.
#[derive(Debug)]
pub enum Database {
    /// A SQLite file.
    Sqlite(Connection),
    /// A schema on a PostgreSQL server.
    #[cfg(feature = "postgres")]
    Postgres(Postgres),
}

/// A parameter of a statement: a number or a string.
#[cfg(feature = "postgres")]
pub trait Value: rusqlite::ToSql + tokio_postgres::types::ToSql + Sync {}
/// A parameter of a statement: a number or a string.
#[cfg(not(feature = "postgres"))]
pub trait Value: rusqlite::ToSql + Sync {}
impl Value for i64 {}
impl Value for &str {}

/// An SQL statement and its parameters. SQLite numbers `$1`, `$2` … by first appearance, so they must appear in order.
pub type Statement<'a> = (&'static str, &'a [&'a dyn Value]);

impl Database {
    /// Connects to the database called `name`. It is a schema on the PostgreSQL server in `POSTGRES_URL`, or, if that
    /// is not set, a SQLite file in `folder`.
    ///
    /// # Errors
    /// The database failed.
    pub async fn open(folder: &Path, name: &str) -> Result<Self, Failure> {
        match std::env::var("POSTGRES_URL") {
            #[cfg(feature = "postgres")]
            Ok(url) => Self::postgres(&url, name).await,
            #[cfg(not(feature = "postgres"))]
            Ok(_) => Err("POSTGRES_URL is set, but the feature `postgres` is off".into()),
            Err(_) => Self::sqlite(&folder.join(name)),
        }
    }

    /// Opens a SQLite file, or creates it.
    ///
    /// # Errors
    /// The database failed.
    pub fn sqlite(file: &Path) -> Result<Self, Failure> {
        let connection = Connection::open(file)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        // The demo's database need not survive a power failure.
        connection.pragma_update(None, "synchronous", "OFF")?;
        // With WAL, readers and the writer do not block each other.
        connection.pragma_update(None, "journal_mode", "WAL")?;
        Ok(Self::Sqlite(connection))
    }

    /// Connects to a PostgreSQL server. All tables are in `schema`, which is created if it is missing.
    ///
    /// # Errors
    /// The server is unreachable or refuses the connection.
    #[cfg(feature = "postgres")]
    pub async fn postgres(url: &str, schema: &str) -> Result<Self, Failure> {
        Ok(Self::Postgres(Postgres::connect(url, schema).await?))
    }

    /// Deletes a PostgreSQL schema with all its tables. A SQLite file is left for the caller to delete.
    ///
    /// # Errors
    /// The database failed.
    pub async fn remove(self) -> Result<(), Failure> {
        match self {
            Self::Sqlite(_) => Ok(()),
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => Ok(postgres.remove().await?),
        }
    }

    /// Runs statements without parameters, separated by semicolons.
    ///
    /// # Errors
    /// The database failed.
    pub async fn execute(&mut self, statements: &str) -> Result<(), Failure> {
        match self {
            Self::Sqlite(connection) => {
                Ok(block_in_place(|| connection.execute_batch(statements))?)
            }
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => Ok(postgres.execute(statements).await?),
        }
    }

    /// Runs one statement and returns the numbers of its row, or `None` if there is no row.
    ///
    /// # Errors
    /// The database failed.
    pub async fn row<const N: usize>(
        &mut self,
        (sql, values): Statement<'_>,
    ) -> Result<Option<[i64; N]>, Failure> {
        match self {
            Self::Sqlite(connection) => {
                let mut numbers = [0; N];
                let read = |row: &rusqlite::Row<'_>| {
                    for (at, number) in numbers.iter_mut().enumerate() {
                        *number = row.get(at)?;
                    }
                    Ok(())
                };
                let found = block_in_place(|| {
                    connection.prepare_cached(sql)?.query_row(for_sqlite(values), read).optional()
                })?;
                Ok(found.map(|()| numbers))
            }
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => Ok(postgres.row((sql, values)).await?),
        }
    }

    /// Runs all statements in one transaction. If one of them changes no row, everything is rolled back, and its index
    /// is returned.
    ///
    /// # Errors
    /// The database failed. If the reply to the commit was lost, the transaction may have succeeded.
    pub async fn all_or_none(
        &mut self,
        statements: &[Statement<'_>],
    ) -> Result<Option<usize>, Failure> {
        match self {
            Self::Sqlite(connection) => {
                Ok(block_in_place(|| sqlite_all_or_none(connection, statements))?)
            }
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => Ok(postgres.all_or_none(statements).await?),
        }
    }
}

fn sqlite_all_or_none(
    connection: &mut Connection,
    statements: &[Statement<'_>],
) -> Result<Option<usize>, rusqlite::Error> {
    // A transaction that begins with a read fails if another process writes before it does.
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    for (index, (sql, values)) in statements.iter().enumerate() {
        if transaction.prepare_cached(sql)?.execute(for_sqlite(values))? == 0 {
            return Ok(Some(index)); // dropping the transaction rolls it back
        }
    }
    transaction.commit()?;
    Ok(None)
}

fn for_sqlite(values: &[&dyn Value]) -> impl rusqlite::Params {
    params_from_iter(values.iter().map(|value| *value as &dyn rusqlite::ToSql))
}
