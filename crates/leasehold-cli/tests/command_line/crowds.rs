//! The commands for operators, with more holders and waiters than a listing shows.

use leasehold::{FairLock, LockOptions, RwLock, Semaphore};
use leasehold_tests::Server;
use leasehold_tests::scene::session;
use serde_json::Value;

use crate::ended;
use crate::operators::document;

/// The length of a list in the output, and the number of its omitted entries.
fn count(server: &Server, arguments: &[&str], list: &str) -> (usize, Value) {
    let mut lock = document(server, arguments)["locks"][0].take();
    (lock[list].as_array().expect("a list").len(), lock[format!("{list}_omitted")].take())
}

#[tokio::test]
async fn every_hold_is_shown_and_released() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let semaphore = Semaphore::new(&session, "permits", 600).unwrap();
    let rwlock = RwLock::new(&session, "readers").unwrap();
    let mut guards = Vec::new();
    for _ in 0..600 {
        guards.push((semaphore.acquire().await.unwrap(), rwlock.read().acquire().await.unwrap()));
    }
    assert!(ended(&server, &["ls"]).1.contains(" and 599 more"));
    let (permit, reader) = &guards[590];
    for (name, trace) in [("permits", permit.trace()), ("readers", reader.trace())] {
        let holders = |arguments: &[&str]| count(&server, arguments, "holders");
        assert!(
            ended(&server, &["inspect", name]).1.ends_with("and 472 more (--all shows them)\n")
        );
        assert_eq!(holders(&["inspect", name]), (128, 472.into()));
        assert_eq!(holders(&["inspect", name, "--all"]), (600, 0.into()));
        assert_eq!(holders(&["force-release", name, "--trace", &trace.to_string()]).0, 1);
        assert_eq!(holders(&["force-release", name, "--all"]).0, 599);
    }
    assert_eq!(ended(&server, &["ls"]).1, "");
}

#[tokio::test]
async fn every_waiter_is_shown_and_cancelled() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let lock = |label| FairLock::with_options(&session, "a", LockOptions::default().label(label));
    let _guard = lock("holder").unwrap().acquire().await.unwrap();
    let mut places = Vec::new();
    for label in ["import", "import 2", "export"].repeat(200) {
        places.push(lock(label).unwrap().enqueue().await.unwrap());
    }
    let waiters = |arguments: &[&str]| count(&server, arguments, "waiters");
    assert!(ended(&server, &["queue", "a"]).1.ends_with("and 472 more (--all shows them)\n"));
    assert_eq!(waiters(&["queue", "a"]), (128, 472.into()));
    assert_eq!(waiters(&["queue", "a", "--all"]), (600, 0.into()));

    let (code, _, said) = ended(&server, &["cancel", "a"]);
    assert!(code == 64 && said.contains("--label") && said.contains("--all"), "{code} {said}");
    assert_eq!(ended(&server, &["cancel", "a", "--all", "--label", "import"]).0, 64);
    assert_eq!(waiters(&["cancel", "a", "--label", "import"]).0, 200);
    assert_eq!(ended(&server, &["cancel", "a", "--label", "import"]).0, 1);
    assert_eq!(waiters(&["cancel", "a", "--all"]).0, 400);
    assert_eq!(waiters(&["queue", "a"]).0, 0);
}
