//! Tests the flash sale's two shops, the database and the Lua script, with lost replies, lost locks and concurrent
//! orders. The database is PostgreSQL if `POSTGRES_URL` is set (see `scripts/with-postgres`), and SQLite otherwise.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};

use leasehold_demo::database::Database;
use leasehold_demo::orders::Order;
use leasehold_demo::script::ScriptShop;
use leasehold_demo::shop::{Sale, Shop};
use leasehold_tests::Server;
use leasehold_tests::markdown::code_blocks;
use tempfile::TempDir;
use tokio::task::JoinSet;

const ORDER: Order = Order { number: 1, customer: 1, product: "a", quantity: 2 };

fn stock() -> BTreeMap<&'static str, i64> {
    BTreeMap::from([("a", 10), ("b", 7)])
}

/// The database of one test.
struct Books {
    folder: TempDir,
    name: String,
}

impl Books {
    fn new() -> Self {
        static NEXT: AtomicI64 = AtomicI64::new(0);
        let next = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("shop_test_{}_{next}", std::process::id());
        Self { folder: tempfile::tempdir().expect("a folder"), name }
    }

    async fn create() -> (Self, Shop) {
        let books = Self::new();
        let shop = Shop::create(books.database().await, &stock()).await.expect("a shop");
        (books, shop)
    }

    async fn database(&self) -> Database {
        Database::open(self.folder.path(), &self.name).await.expect("a database")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_read_refuses_older_write() {
    let (books, mut shop) = Books::create().await;
    assert_eq!(shop.stock("a", Some(10)).await.unwrap(), Some(10));
    assert_eq!(shop.stock("a", Some(11)).await.unwrap(), Some(10));
    assert_eq!(shop.sell(ORDER, 8, Some(10)).await.unwrap(), Sale::Stale);
    assert_eq!(shop.stock("a", Some(10)).await.unwrap(), None);
    let book = shop.book("a", 10).await.unwrap();
    assert_eq!((book.left, book.sold, shop.fence("a").await.unwrap()), (10, 0, 11));
    assert_eq!(shop.stock("b", Some(3)).await.unwrap(), Some(7), "each product has its own fence");
    books.database().await.remove().await.unwrap();
}

/// After a lost reply, the worker places the order again, even if the stock has run out since then.
#[tokio::test(flavor = "multi_thread")]
async fn order_placed_again_is_sold_once() {
    let (books, mut shop) = Books::create().await;
    assert_eq!(shop.sell(ORDER, 8, Some(10)).await.unwrap(), Sale::Sold);
    assert_eq!(shop.sell(ORDER, 6, Some(11)).await.unwrap(), Sale::Refused);
    assert!(shop.has_sold(ORDER).await.unwrap());
    let second = Order { number: 2, ..ORDER };
    assert_eq!(shop.sell(second, 6, Some(12)).await.unwrap(), Sale::Refused);
    assert!(!shop.has_sold(second).await.unwrap(), "one order per customer and product");
    let book = shop.book("a", 10).await.unwrap();
    assert_eq!((book.left, book.orders, book.sold), (8, 1, 2));
    books.database().await.remove().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_neither_oversells_nor_repeats_orders() {
    let (books, mut shop) = Books::create().await;
    let mut calls = JoinSet::new();
    for call in 0..16 {
        // Each of the eight orders comes twice, and the stock is enough for five of them.
        let number = call / 2;
        let order = Order { number, customer: number, ..ORDER };
        let mut shop = Shop(books.database().await);
        calls.spawn(async move { shop.sell_at_once(order).await.expect("a reply") });
    }
    let sold = calls.join_all().await.into_iter().filter(|sold| *sold).count();
    let book = shop.book("a", 10).await.unwrap();
    assert_eq!((sold, book.left, book.orders, book.sold), (10, 0, 5, 10));
    assert!(!shop.sell_at_once(Order { customer: 0, number: 9, ..ORDER }).await.unwrap());
    books.database().await.remove().await.unwrap();
}

/// All workers believe that they hold the lock, as if every lease had expired. Only the fencing check protects the
/// books.
#[tokio::test(flavor = "multi_thread")]
async fn books_are_right_even_if_every_lock_is_lost() {
    static TOKEN: AtomicI64 = AtomicI64::new(1);
    let (books, mut shop) = Books::create().await;
    let mut workers = JoinSet::new();
    for worker in 0..4 {
        let mut shop = Shop(books.database().await);
        workers.spawn(async move {
            let mut stale = 0;
            for number in worker * 5..worker * 5 + 5 {
                let order = Order { number, customer: number, quantity: 1, product: "a" };
                loop {
                    let token = Some(TOKEN.fetch_add(1, Ordering::Relaxed));
                    let stock = shop.stock("a", token).await.unwrap();
                    tokio::task::yield_now().await;
                    match stock {
                        Some(0) => break,
                        Some(stock) => match shop.sell(order, stock - 1, token).await.unwrap() {
                            Sale::Stale => stale += 1,
                            Sale::Sold | Sale::Refused => break,
                        },
                        None => stale += 1,
                    }
                }
            }
            stale
        });
    }
    let stale: i32 = workers.join_all().await.into_iter().sum();
    let book = shop.book("a", 10).await.unwrap();
    assert_eq!((book.left, book.orders, book.sold), (0, 10, 10), "{stale} attempts were stale");
    books.database().await.remove().await.unwrap();
}

async fn script_shop(server: &Server) -> ScriptShop {
    let mut shop = ScriptShop::open(&server.url(), "shop").await.expect("a connection");
    shop.create(&stock()).await.expect("a stock");
    shop
}

/// Sends all orders at the same time, over two connections. Returns how many were sold.
async fn send(server: &Server, orders: impl Iterator<Item = Order>) -> usize {
    let mut calls = JoinSet::new();
    let url = server.url();
    let open = async || ScriptShop::open(&url, "shop").await.expect("a connection");
    let shops = [open().await, open().await];
    for (order, shop) in orders.zip(shops.iter().cycle()) {
        let mut shop = shop.clone();
        calls.spawn(async move { shop.sell(order).await.expect("a reply") });
    }
    calls.join_all().await.into_iter().filter(|sold| *sold).count()
}

#[tokio::test]
async fn script_sells_a_resent_order_once() {
    let server = Server::start();
    let mut shop = script_shop(&server).await;
    assert_eq!(send(&server, std::iter::repeat_n(ORDER, 50)).await, 50, "each reply says sold");
    let book = shop.book("a", 10, &[ORDER]).await.unwrap();
    assert_eq!((book.left, book.orders, book.sold), (8, 1, 2));
}

#[tokio::test]
async fn script_sells_one_order_per_customer_and_product() {
    let server = Server::start();
    let mut shop = script_shop(&server).await;
    let orders = |product| (1..=50).map(move |number| Order { number, product, ..ORDER });
    assert_eq!(send(&server, orders("a").chain(orders("b"))).await, 2);
    for (product, initial) in stock() {
        let book = shop.book(product, initial, &orders(product).collect::<Vec<_>>()).await.unwrap();
        assert_eq!((book.left, book.orders), (initial - 2, 1));
    }
}

#[tokio::test]
async fn script_never_sells_more_than_the_stock() {
    let server = Server::start();
    let mut shop = script_shop(&server).await;
    let orders = (1..=50).map(|number| Order { number, customer: number, quantity: 3, ..ORDER });
    assert_eq!(send(&server, orders.clone()).await, 3);
    let book = shop.book("a", 10, &orders.collect::<Vec<_>>()).await.unwrap();
    assert_eq!((book.left, book.sold), (1, 9));
}

#[tokio::test]
async fn script_changes_nothing_for_an_impossible_order() {
    let server = Server::start();
    let mut shop = script_shop(&server).await;
    for quantity in [0, -5] {
        assert!(shop.sell(Order { quantity, ..ORDER }).await.is_err());
    }
    assert!(!shop.sell(Order { product: "unknown", ..ORDER }).await.unwrap());
    let book = shop.book("a", 10, &[]).await.unwrap();
    assert_eq!((book.left, book.orders), (10, 0));
}

const GUIDE: &str = include_str!("../../../../crates/leasehold/src/guide/when_to_lock.md");

#[tokio::test(flavor = "multi_thread")]
async fn sql_in_the_guide_never_oversells() {
    let books = Books::new();
    let sql = code_blocks(GUIDE, "sql");
    let [tables, order] = sql.as_slice() else { panic!("{sql:?}") };
    // Each statement gets a new connection, because a failed transaction stays open.
    let run = async |sql: &str| books.database().await.execute(sql).await;
    run(tables).await.unwrap();
    run("INSERT INTO stock VALUES ('cd-01', 2)").await.unwrap();
    run(order).await.unwrap();
    assert!(run(order).await.is_err(), "one order per customer");
    run(&order.replace("42", "43")).await.unwrap();
    assert!(run(&order.replace("42", "44")).await.is_err(), "sold out");
    let left = "SELECT quantity, (SELECT COUNT(*) FROM sale) FROM stock";
    assert_eq!(books.database().await.row((left, &[])).await.unwrap(), Some([0, 2]));
    books.database().await.remove().await.unwrap();
}
