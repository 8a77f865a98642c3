//! Runs the flash sale. It uses PostgreSQL if `POSTGRES_URL` is set (see `scripts/with-postgres`), and SQLite otherwise.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};

use leasehold_tests::scene::{TIMEOUT, keys_left};
use leasehold_tests::{ClosedPort, Server, eventually};
use rustix::process::{Pid, Signal, kill_process};

fn flash_sale(url: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_flash_sale"));
    command.env("REDIS_URL", url).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn assert_fails_with(output: &Output, words: &str) {
    let has_words = String::from_utf8_lossy(&output.stderr).contains(words);
    assert!(!output.status.success() && has_words, "{output:?}");
}

#[test]
fn flash_sale_needs_few_open_files() {
    let server = Server::start();
    let mut shell = Command::new("sh");
    shell.args([
        "-c",
        r#"ulimit -n 128 && exec "$0" --orders 300"#,
        env!("CARGO_BIN_EXE_flash_sale"),
    ]);
    let output = shell.env("REDIS_URL", server.url()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn small_flash_sale_oversells_only_without_protection() {
    let server = Server::start();
    let output = flash_sale(&server.url()).args(["--orders", "300"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(output.stderr.is_empty(), "no progress bars without a terminal: {output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let has_postgres = std::env::var("POSTGRES_URL").is_ok();
    assert!(text.contains(if has_postgres { "PostgreSQL" } else { "SQLite" }), "{text}");
    let oversold = |run: &str| -> i64 {
        let row = text.lines().find(|line| line.starts_with(run)).expect(run);
        row.split_whitespace().next_back().and_then(|word| word.parse().ok()).expect(run)
    };
    assert!(oversold("no protection") > 0, "{text}");
    for run in [
        "lock and database",
        "one transaction",
        "one Lua script",
        "lock, worker frozen",
        "lock, Redis killed",
    ] {
        assert_eq!(oversold(run), 0, "{text}");
    }
    let (_, after_the_freeze) = text.split_once("frozen for").expect(&text);
    assert!(after_the_freeze.contains("the database refused its late write"), "{text}");
    assert!(after_the_freeze.contains("The lock kept its one holder"), "{text}");
    eventually(TIMEOUT, "no lock is left", async || keys_left(&server).await.is_empty()).await;
}

#[tokio::test]
async fn interrupted_flash_sale_leaves_nothing_behind() {
    let server = Server::start();
    let mut sale = flash_sale(&server.url()).spawn().unwrap();
    let mut lines = BufReader::new(sale.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("processes handle")));
    kill_process(Pid::from_child(&sale), Signal::INT).unwrap();
    assert_fails_with(&sale.wait_with_output().unwrap(), "flash_sale: interrupted");
    assert_eq!(keys_left(&server).await, [""; 0]);
}

#[test]
fn flash_sale_explains_its_errors() {
    let closed = ClosedPort::reserve();
    let sale = || flash_sale(&closed.url());
    assert_fails_with(&sale().env_remove("REDIS_URL").output().unwrap(), "scripts/demo");
    assert_fails_with(&sale().output().unwrap(), "redis is unreachable");
    assert_fails_with(&sale().arg("--unknown").output().unwrap(), "usage: ");
}
