//! `ls` and `top` with many locks.

use std::io::Read;

use futures_util::future::join_all;
use leasehold::redis::Script;
use leasehold::{LockOptions, Mutex, MutexGuard, Name, Semaphore, Session};
use leasehold_tests::observe::Monitor;
use leasehold_tests::proxy::Profile;
use leasehold_tests::scene::{mutex, queued, run_command, session};
use leasehold_tests::{FaultProxy, Server};

use crate::operators::document;
use crate::running::PATIENCE;
use crate::terminal::Setting;
use crate::{PROGRAM, ended, leasehold, read};

async fn hold(session: &Session, names: impl IntoIterator<Item = Name>) -> Vec<MutexGuard> {
    let options = LockOptions::default().fixed(PATIENCE * 5).max_wait(PATIENCE);
    let acquire =
        |name| Mutex::with_options(session, name, options.clone()).expect("a name").acquire();
    join_all(names.into_iter().map(acquire)).await.into_iter().map(Result::unwrap).collect()
}

fn orders(count: usize) -> impl Iterator<Item = Name> {
    (0..count).map(|number| Name::new(format!("order:{number:04}")))
}

fn names(table: &str) -> Vec<&str> {
    table.lines().skip(1).filter_map(|line| line.split_whitespace().nth(1)).collect()
}

#[tokio::test]
async fn locks_are_read_in_batches_and_only_if_they_are_wanted() {
    let server = Server::start();
    let _held = hold(&session(&server.url()).await, orders(2500)).await;
    // The holder sends heartbeats meanwhile, so only the scripts that list are counted.
    let listing =
        leasehold_lua::scripts().into_iter().filter(|it| it.name().starts_with("operator/"));
    let hashes: Vec<_> = listing.map(|it| Script::new(it.source()).get_hash().to_owned()).collect();
    let list = async |arguments: &[&str]| {
        server.reset_stats().await;
        let monitor = Monitor::of(&server);
        let (code, out, said) = ended(&server, &[&["ls"], arguments].concat());
        assert_eq!(code, 0, "{said}");
        let commands = monitor.commands(&server).await;
        let scripts = commands.iter().filter(|it| hashes.iter().any(|hash| it.contains(hash)));
        (out, said, scripts.count(), server.command_calls().await.of(&["hgetall"]))
    };
    let (out, _, scripts, read) = list(&[]).await;
    assert_eq!(names(&out), orders(2500).map(|name| name.to_string()).collect::<Vec<_>>());
    assert_eq!((scripts, read), (25, 2500));

    let (out, _, _, read) = list(&["order:?77?"]).await;
    assert_eq!((names(&out).len(), read), (20, 20));
    let (out, said, _, read) = list(&["--limit", "2"]).await;
    assert_eq!(names(&out), ["order:0000", "order:0001"]);
    assert!(said.contains("--limit") && read <= 100, "{said} {read}");

    for (limit, more) in [("2499", true), ("2500", false)] {
        let found = document(&server, &["ls", "--limit", limit]);
        assert_eq!(found["locks"].as_array().unwrap().len().to_string(), limit);
        assert_eq!(found["more"], more);
    }
    assert_eq!(document(&server, &["ls", "nothing"])["locks"], serde_json::json!([]));
}

/// I18: a call ends early if its locks have many holders.
#[tokio::test]
async fn crowded_locks_are_listed_completely() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let acquire = |number| {
        Semaphore::new(&session, format!("pool {}", number % 12), 200)
            .unwrap()
            .acquire_within(PATIENCE)
    };
    let _held = join_all((0..12 * 130).map(acquire)).await;
    let found = document(&server, &["ls"]);
    let locks = found["locks"].as_array().unwrap();
    let is_whole = |lock: &serde_json::Value| {
        lock["used"] == 130 && lock["holders"].as_array().unwrap().len() == 128
    };
    assert!(locks.len() == 12 && locks.iter().all(is_whole));
}

#[tokio::test]
async fn locks_are_listed_behind_hosted_services() {
    let server = Server::start();
    let _held = hold(&session(&server.url()).await, orders(20)).await;
    for profile in [Profile::EnforcedSlots, Profile::NoPubSub, Profile::Resp2] {
        let proxy = FaultProxy::imitating(&server, profile);
        let (code, out, said) = read(&leasehold(proxy.url(), &["ls"]).output().unwrap());
        assert_eq!((code, names(&out).len()), (0, 20), "{profile:?}: {said}");
    }
}

#[tokio::test]
async fn failure_keeps_the_rows_before_it_and_ends_no_json() {
    let server = Server::start();
    let _held = hold(&session(&server.url()).await, orders(1000)).await;
    run_command(&server, &["SET", "lh1:mutex:{z}", "foreign"]).await;
    let (code, out, said) = ended(&server, &["ls"]);
    assert!(code == 69 && names(&out).len() == 1000 && said.contains("another type"), "{said}");
    let (code, out, _) = ended(&server, &["ls", "-o", "json"]);
    assert!(code == 69 && serde_json::from_str::<serde_json::Value>(&out).is_err());
}

#[tokio::test]
async fn top_shows_the_awaited_lock_and_needs_a_terminal() {
    let server = Server::start();
    let (session, name) =
        (session(&server.url()).await, "tenant:4711:invoices:2040-01:export-to-archive");
    let _held = hold(&session, orders(300).chain([Name::new(name)])).await;
    #[expect(clippy::disallowed_methods, reason = "a waiter of the test")]
    let _waiter =
        tokio::spawn(mutex(&session, name, LockOptions::default()).acquire_within(PATIENCE));
    queued(&server, name, 1).await;

    let script = "stty cols 80 rows 5; exec \"$0\" top >&0";
    let (mut top, mut terminal) =
        Setting::Terminal.start(&server.url(), &["sh", "-c", script, PROGRAM]);
    let reading = tokio::task::spawn_blocking(move || {
        let [rows, columns] = [5, 80].map(|it: u16| it.try_into().unwrap());
        let (mut screen, mut buffer) = (vt100::Parser::new(rows, columns, 0), [0; 4096]);
        while !screen.screen().contents().contains("301 locks, 1 waiting") {
            let length = terminal.read(&mut buffer).unwrap();
            screen.process(&buffer[..length]);
        }
        (screen, terminal)
    });
    let (screen, mut terminal) = tokio::time::timeout(PATIENCE, reading).await.unwrap().unwrap();
    std::io::Write::write_all(&mut terminal, b"q").unwrap();
    let mut rest = Vec::new();
    assert!(top.end().await.success());
    drop(terminal.read_to_end(&mut rest)); // It ends with an error when the program is gone.
    let mut screen = screen;
    // Up to where it leaves its screen.
    let end = rest.windows(8).position(|it| it == b"\x1b[?1049l").unwrap();
    screen.process(&rest[..end]);
    let contents = screen.screen().contents();
    assert!(contents.lines().nth(2).unwrap().contains(name), "{contents}");

    let (mut top, _) =
        Setting::NoTerminal.start(&server.url(), &["sh", "-c", "exec \"$0\" top 2>&1", PROGRAM]);
    assert!(top.hear().await.unwrap().contains("needs a terminal"));
    assert_eq!(top.end().await.code(), Some(64));
}
