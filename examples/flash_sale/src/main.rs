//! A flash sale of music CDs: four processes fill orders from the same stock, which is too small for all of them. The
//! sale runs six times: without protection, with a lock, with one transaction, with one Lua script, with a worker that
//! is frozen while it holds a lock, and with a Redis that is killed. `scripts/demo` starts the servers and runs this program.
//!
//! The last run starts a server of its own from `REDIS_SERVER_BIN`. The others use the one in `REDIS_URL`.
//!
//! The database is the PostgreSQL server in `POSTGRES_URL`, or SQLite if that is not set. The exit status is 0 if every
//! run had the expected result.

use std::process::ExitCode;

use leasehold::Session;
use leasehold_demo::crew::with_crew;
use leasehold_demo::program::{redis_url, until_interrupted};
use leasehold_demo::report::{self, grouped};
use leasehold_demo::run::{FlashSale, WORKER};
use leasehold_demo::scenario::{STOCK_PERCENT, WORKERS};
use leasehold_demo::{Failure, orders, worker};

const USAGE: &str = "usage: flash_sale [--orders N]   (100 to 6000; default: all 6000)";

/// With fewer orders, the unprotected run might not oversell.
const FEWEST_ORDERS: usize = 100;

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let words: Vec<_> = arguments.iter().map(String::as_str).collect();
    let result = match words.as_slice() {
        // The program starts itself again as its own workers.
        [WORKER, job @ ..] => work(job).await,
        [] => demo(orders::all().len()).await,
        ["--orders", count] => match count.parse() {
            Ok(count) => demo(count).await,
            Err(_) => Err(USAGE.into()),
        },
        _ => Err(USAGE.into()),
    };
    let Err(failure) = result else { return ExitCode::SUCCESS };
    eprintln!("flash_sale: {failure}");
    ExitCode::FAILURE
}

async fn work(job: &[&str]) -> Result<(), Failure> {
    let [scenario, worker, begin, end, folder, shop] = job else { return Err(USAGE.into()) };
    let job = worker::Job {
        scenario: scenario.parse()?,
        worker: worker.parse()?,
        orders: begin.parse()?..end.parse()?,
        folder: folder.into(),
        shop: (*shop).to_owned(),
    };
    worker::run(&job).await
}

async fn demo(count: usize) -> Result<(), Failure> {
    if !(FEWEST_ORDERS..=orders::all().len()).contains(&count) {
        return Err(USAGE.into());
    }
    // Fail early if there is no Redis server.
    Session::connect(&redis_url()?).await?;
    let folder = tempfile::tempdir()?;
    let database = if std::env::var("POSTGRES_URL").is_ok() { "PostgreSQL" } else { "SQLite" };
    let sale = FlashSale::new(count, folder.path());
    // Ctrl-C interrupts only the sale itself. The code after it still stops the workers and deletes the data.
    let sold = with_crew(async |crew| {
        until_interrupted(async {
            println!(
                "An online shop sells music CDs. It has only {STOCK_PERCENT} % of the discs that its customers order.\n\
                 {WORKERS} processes handle {} orders at once, and must not sell a disc that the shop does not have.\n\
                 Database: {database}. Orders: {}.\n",
                grouped(count),
                orders::SOURCE,
            );
            sale.run(crew).await
        })
        .await
    });
    let sold = sold.await;
    let removed = sale.remove().await;
    let records = sold?;
    removed?;
    println!("{}\n\n{}", report::table(&records), report::explanation(&records));
    println!("How to choose between them: crates/leasehold/src/guide/when_to_lock.md");
    let faults = report::faults(&records);
    if faults.is_empty() {
        return Ok(());
    }
    Err(format!("the result is wrong:\n  {}", faults.join("\n  ")).into())
}
