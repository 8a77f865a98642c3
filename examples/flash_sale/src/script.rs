//! The shop without a lock and without a database: one Lua script on Redis checks and records each order.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold::redis::aio::MultiplexedConnection;
use leasehold::redis::{AsyncCommands, AsyncConnectionConfig, Client, Script};

use crate::Failure;
use crate::orders::Order;
use crate::shop::Book;

/// How long a busy server may take to reply.
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

/// A connection to the shop on Redis; clones share it.
#[derive(Clone, Debug)]
pub struct ScriptShop {
    connection: MultiplexedConnection,
    name: String,
    sell: Script,
}

impl ScriptShop {
    /// Connects to the shop called `name`.
    ///
    /// # Errors
    /// Redis is unreachable.
    pub async fn open(redis_url: &str, name: &str) -> Result<Self, Failure> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(TIMEOUT)
            .set_response_timeout(TIMEOUT);
        let client = Client::open(redis_url)?;
        let connection = client.get_multiplexed_async_connection_with_config(&config).await?;
        Ok(Self { connection, name: name.to_owned(), sell: Script::new(include_str!("sell.lua")) })
    }

    /// Stores how many discs of each product are for sale.
    ///
    /// # Errors
    /// Redis failed.
    pub async fn create(&mut self, stock: &BTreeMap<&'static str, i64>) -> Result<(), Failure> {
        for (product, discs) in stock {
            let [stock, _] = self.keys(product);
            let () = self.connection.set(stock, discs).await?;
        }
        Ok(())
    }

    /// Sells an order and returns `true`, or refuses it. If there is no reply, it is safe to send the order again.
    ///
    /// # Errors
    /// Redis failed, or did not reply.
    pub async fn sell(&mut self, order: Order) -> Result<bool, Failure> {
        let [stock, sales] = self.keys(order.product);
        let mut call = self.sell.key(stock);
        call.key(sales).arg(order.number).arg(order.customer).arg(order.quantity);
        Ok(call.invoke_async(&mut self.connection).await?)
    }

    /// The books of a product. Redis has only the numbers of the sold orders, so their quantities are taken from
    /// `orders`.
    ///
    /// # Errors
    /// Redis failed.
    pub async fn book(
        &mut self,
        product: &'static str,
        initial: i64,
        orders: &[Order],
    ) -> Result<Book, Failure> {
        let [stock, sales] = self.keys(product);
        let left = self.connection.get(stock).await?;
        let numbers: Vec<i64> = self.connection.hvals(sales).await?;
        let sold = orders.iter().filter(|order| numbers.contains(&order.number));
        let sold = sold.map(|order| order.quantity).sum();
        Ok(Book { product, initial, left, orders: i64::try_from(numbers.len())?, sold })
    }

    /// Deletes the shop's keys for these products.
    ///
    /// # Errors
    /// Redis failed.
    pub async fn remove(mut self, products: impl Iterator<Item = &str>) -> Result<(), Failure> {
        for product in products {
            let () = self.connection.del(&self.keys(product)).await?;
        }
        Ok(())
    }

    /// The braces put both keys into the same slot, so the script also works on a cluster.
    fn keys(&self, product: &str) -> [String; 2] {
        ["stock", "sales"].map(|what| format!("{}:{{{product}}}:{what}", self.name))
    }
}
