//! The shop's database, with the fencing check.
//!
//! A lock keeps two workers apart unless one of them is frozen for longer than its lease. The database covers that
//! case: it remembers the largest fencing token that it has seen for each product, and refuses any **smaller** one. An
//! **equal** token comes from the same holder, so it is accepted.
//!
//! Reads carry the token too ([`Shop::stock`]). If only writes did, a late write could slip in between the next
//! holder's read and write. That holder would then overwrite it with a stock that it had read before.

use std::collections::BTreeMap;

use crate::Failure;
use crate::database::{Database, Statement};
use crate::orders::Order;

/// The primary key of `sale` allows only one order per customer and product.
const SCHEMA: &str = "
    CREATE TABLE product (name TEXT PRIMARY KEY, stock BIGINT NOT NULL, fence BIGINT NOT NULL);
    CREATE TABLE sale (
        product TEXT, customer BIGINT, order_no BIGINT NOT NULL, quantity BIGINT NOT NULL,
        PRIMARY KEY (product, customer));
";

const RECORD: &str = "INSERT INTO sale (product, customer, order_no, quantity) VALUES ($1, $2, $3, $4) \
                      ON CONFLICT DO NOTHING";

/// The result of a sale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sale {
    /// The sale was recorded.
    Sold,
    /// The stock is too small, or the customer has bought this product before.
    Refused,
    /// The database has seen a larger token for the product, so this lock was lost. Nothing was changed.
    Stale,
}

/// A connection to the shop's database.
#[derive(Debug)]
pub struct Shop(pub Database);

impl Shop {
    /// Creates the tables and stores how many discs of each product are for sale.
    ///
    /// # Errors
    /// The database failed.
    pub async fn create(
        mut database: Database,
        stock: &BTreeMap<&'static str, i64>,
    ) -> Result<Self, Failure> {
        database.execute(SCHEMA).await?;
        for (name, discs) in stock {
            let insert = "INSERT INTO product (name, stock, fence) VALUES ($1, $2, 0)";
            database.all_or_none(&[(insert, &[name, discs])]).await?;
        }
        Ok(Self(database))
    }

    /// Reads how many discs are left. With a token, this is also the first step of the fencing check: from now on, the
    /// database refuses smaller tokens for this product. Returns `None` if this token is refused itself.
    ///
    /// # Errors
    /// The database failed.
    pub async fn stock(
        &mut self,
        product: &str,
        token: Option<i64>,
    ) -> Result<Option<i64>, Failure> {
        let row = match &token {
            None => self.0.row(("SELECT stock FROM product WHERE name = $1", &[&product])).await?,
            Some(token) => {
                let fenced_read =
                    "UPDATE product SET fence = $1 WHERE name = $2 AND fence <= $1 RETURNING stock";
                self.0.row((fenced_read, &[token, &product])).await?
            }
        };
        Ok(row.map(|[stock]| stock))
    }

    /// Records the sale and writes the new stock, both or neither.
    ///
    /// The caller has computed the new stock from an earlier read, which is why this needs a lock. A real shop would
    /// write `SET stock = stock - 1 WHERE stock >= 1`, which needs none. This stands for jobs that one statement cannot
    /// do.
    ///
    /// # Errors
    /// The database failed. If the reply to the commit was lost, the order may be sold. It is safe to place it again.
    pub async fn sell(
        &mut self,
        order: Order,
        stock_left: i64,
        token: Option<i64>,
    ) -> Result<Sale, Failure> {
        let Order { number, customer, product, quantity } = order;
        let token = token.unwrap_or(0); // without tokens, the fence stays at 0
        let write = "UPDATE product SET stock = $1, fence = $2 WHERE name = $3 AND fence <= $2";
        let write: Statement<'_> = (write, &[&stock_left, &token, &product]);
        let record: Statement<'_> = (RECORD, &[&product, &customer, &number, &quantity]);
        Ok(match self.0.all_or_none(&[write, record]).await? {
            None => Sale::Sold,
            Some(0) => Sale::Stale,
            Some(_) => Sale::Refused,
        })
    }

    /// Sells an order and returns `true`, or refuses it, in one transaction. It needs no lock, because it does not use
    /// the result of an earlier read.
    ///
    /// # Errors
    /// The database failed. If the reply to the commit was lost, the order may be sold. It is safe to place it again.
    pub async fn sell_at_once(&mut self, order: Order) -> Result<bool, Failure> {
        let Order { number, customer, product, quantity } = order;
        let take = "UPDATE product SET stock = stock - $1 WHERE name = $2 AND stock >= $1";
        let record: Statement<'_> = (RECORD, &[&product, &customer, &number, &quantity]);
        let take: Statement<'_> = (take, &[&quantity, &product]);
        let undone_by = self.0.all_or_none(&[record, take]).await?;
        Ok(undone_by.is_none() || self.has_sold(order).await?)
    }

    /// Whether this order was sold. Callers ask this after a lost reply.
    ///
    /// # Errors
    /// The database failed.
    pub async fn has_sold(&mut self, order: Order) -> Result<bool, Failure> {
        let find = "SELECT order_no FROM sale WHERE product = $1 AND customer = $2";
        let sale = self.0.row((find, &[&order.product, &order.customer])).await?;
        Ok(sale == Some([order.number]))
    }

    /// The largest fencing token that was used for a product.
    ///
    /// # Errors
    /// The database failed, or there is no such product.
    pub async fn fence(&mut self, product: &str) -> Result<i64, Failure> {
        let row = self.0.row(("SELECT fence FROM product WHERE name = $1", &[&product])).await?;
        row.map(|[fence]| fence).ok_or_else(|| format!("no product {product}").into())
    }

    /// The books of a product, from the tables `sale` and `product`.
    ///
    /// # Errors
    /// The database failed, or there is no such product.
    pub async fn book(&mut self, product: &'static str, initial: i64) -> Result<Book, Failure> {
        let sum = "SELECT stock, COUNT(order_no), CAST(COALESCE(SUM(quantity), 0) AS BIGINT)
                   FROM product LEFT JOIN sale ON product = name WHERE name = $1 GROUP BY name";
        let row = self.0.row((sum, &[&product])).await?;
        let [left, orders, sold] = row.ok_or_else(|| format!("no product {product}"))?;
        Ok(Book { product, initial, left, orders, sold })
    }
}

/// The books of one product at the end of a sale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Book {
    /// The product.
    pub product: &'static str,
    /// How many discs there were at first.
    pub initial: i64,
    /// How many discs are left, according to the workers.
    pub left: i64,
    /// How many orders were sold.
    pub orders: i64,
    /// How many discs these orders contain.
    pub sold: i64,
}

impl Book {
    /// How many more discs were sold than the shop had.
    pub fn oversold(&self) -> i64 {
        (self.sold - self.initial).max(0)
    }

    /// Whether the stock matches the recorded sales.
    pub fn adds_up(&self) -> bool {
        self.initial - self.sold == self.left
    }
}
