//! The PostgreSQL side of [`Database`](super::Database).

use std::collections::HashMap;

use tokio::task::JoinSet;
use tokio_postgres::Error;
use tokio_postgres::types::ToSql;

use super::{Statement, Value};

/// The fencing check relies on these settings, so they are not left to the server's defaults.
const SETTINGS: &str = "
    -- If an UPDATE has to wait for another transaction, it then checks its WHERE clause against the new row.
    SET default_transaction_isolation = 'read committed';
    -- A worker that is frozen inside a transaction would otherwise hold its row locks forever.
    SET idle_in_transaction_session_timeout = '5s';
";

/// A connection to PostgreSQL, and its prepared statements.
#[derive(Debug)]
pub struct Postgres {
    client: tokio_postgres::Client,
    schema: String,
    prepared: HashMap<&'static str, tokio_postgres::Statement>,
    /// The task that does the connection's I/O. It is aborted when this is dropped.
    _driver: JoinSet<Result<(), Error>>,
}

impl Postgres {
    pub(super) async fn connect(url: &str, schema: &str) -> Result<Self, Error> {
        let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        client.batch_execute(SETTINGS).await?;
        let enter = format!("CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}");
        client.batch_execute(&enter).await?;
        let (schema, prepared) = (schema.to_owned(), HashMap::new());
        Ok(Self { client, schema, prepared, _driver: driver })
    }

    pub(super) async fn remove(self) -> Result<(), Error> {
        self.execute(&format!("DROP SCHEMA {} CASCADE", self.schema)).await
    }

    pub(super) async fn execute(&self, statements: &str) -> Result<(), Error> {
        self.client.batch_execute(statements).await
    }

    pub(super) async fn row<const N: usize>(
        &mut self,
        (sql, values): Statement<'_>,
    ) -> Result<Option<[i64; N]>, Error> {
        let statement = self.prepare(sql).await?;
        let row = self.client.query_opt(&statement, &for_postgres(values)).await?;
        let Some(row) = row else { return Ok(None) };
        let mut numbers = [0; N];
        for (at, number) in numbers.iter_mut().enumerate() {
            *number = row.try_get(at)?;
        }
        Ok(Some(numbers))
    }

    pub(super) async fn all_or_none(
        &mut self,
        statements: &[Statement<'_>],
    ) -> Result<Option<usize>, Error> {
        let mut prepared = Vec::new();
        for (sql, values) in statements {
            prepared.push((self.prepare(sql).await?, for_postgres(values)));
        }
        let transaction = self.client.transaction().await?;
        for (index, (statement, values)) in prepared.iter().enumerate() {
            if transaction.execute(statement, values).await? == 0 {
                transaction.rollback().await?;
                return Ok(Some(index));
            }
        }
        transaction.commit().await?;
        Ok(None)
    }

    async fn prepare(&mut self, sql: &'static str) -> Result<tokio_postgres::Statement, Error> {
        if let Some(statement) = self.prepared.get(sql) {
            return Ok(statement.clone());
        }
        let statement = self.client.prepare(sql).await?;
        self.prepared.insert(sql, statement.clone());
        Ok(statement)
    }
}

fn for_postgres<'a>(values: &[&'a dyn Value]) -> Vec<&'a (dyn ToSql + Sync)> {
    values.iter().map(|value| *value as &(dyn ToSql + Sync)).collect()
}
