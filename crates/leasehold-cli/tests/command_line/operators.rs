//! The commands for operators, which show and end holds.

use leasehold_tests::Server;
use leasehold_tests::scene::queued;
use serde_json::{Value, json};

use crate::running::Running;
use crate::{ended, leasehold};

fn document(server: &Server, arguments: &[&str]) -> Value {
    let (code, out, said) = ended(server, &[arguments, &["-o", "json"]].concat());
    assert_eq!(code, 0, "{said}");
    serde_json::from_str(&out).expect("JSON")
}

async fn start(server: &Server, arguments: &[&str]) -> Running {
    let hold = ["--", "sh", "-c", "echo ready; exec sleep 1000"];
    Running::start(&mut leasehold(&server.url(), &[arguments, &hold[..]].concat()))
}

/// The guide documents these fields, so programs rely on them.
#[tokio::test]
async fn json_has_the_documented_fields() {
    let server = Server::start();
    let mut holder = start(&server, &["lock", "orders:1", "--label", "import"]).await;
    assert_eq!(holder.hear().await.unwrap(), "ready");
    let mut permits = start(&server, &["semaphore", "gpu", "-N", "4", "--permits", "3"]).await;
    assert_eq!(permits.hear().await.unwrap(), "ready");
    let _waiter = start(&server, &["lock", "orders:1"]).await;
    queued(&server, "orders:1", 1).await;
    assert_eq!(ended(&server, &["latch", "arm", "done", "2"]).0, 0);

    let all = document(&server, &["ls"]);
    let field = |name: &str| {
        let locks = all["locks"].as_array().unwrap().iter();
        locks.map(|lock| lock[name].clone()).collect::<Value>()
    };
    assert_eq!(all["version"], 1);
    assert_eq!(field("name"), json!(["done", "gpu", "orders:1"]));
    assert_eq!(field("kind"), json!(["latch", "semaphore", "mutex"]));
    assert_eq!(field("group"), json!([null, null, null]));
    assert_eq!(field("count"), json!([2, null, null]));
    assert_eq!(field("used"), json!([null, 3, null]));
    assert_eq!(field("limit"), json!([null, 4, null]));
    assert_eq!(field("waiting"), json!([0, 0, 1]));

    let mut one = document(&server, &["inspect", "orders:1"])["locks"][0].take();
    let (mut holder, mut waiter) = (one["holders"][0].take(), one["waiters"][0].take());
    for (who, times) in
        [(&mut holder, &["held_ms", "remaining_ms"][..]), (&mut waiter, &["waiting_ms"])]
    {
        assert!(times.iter().all(|time| who[time].is_u64()), "{who}");
        assert!(who["host"].is_string() && who["pid"].is_u64(), "{who}");
        assert_eq!(who["trace"].as_str().unwrap().len(), 16);
        for changing in times.iter().chain(&["host", "pid", "trace"]) {
            who.as_object_mut().unwrap().remove(*changing);
        }
    }
    let expected = json!({ "label": "import", "exclusive": true, "permits": 1, "cooling": false });
    assert_eq!(holder, expected);
    assert_eq!(waiter, json!({ "position": 0, "label": "sh", "alive": true }));
}

#[tokio::test]
async fn tables_name_holders_and_waiters() {
    let server = Server::start();
    assert_eq!(ended(&server, &["ls"]), (0, String::new(), String::new()));
    let mut holder = start(&server, &["lock", "a", "--label", "import"]).await;
    assert_eq!(holder.hear().await.unwrap(), "ready");
    let _waiter = start(&server, &["lock", "a", "--label", "export"]).await;
    queued(&server, "a", 1).await;
    let list = ended(&server, &["ls"]).1;
    assert!(list.starts_with("KIND ") && list.contains("import on "), "{list}");
    assert_eq!(ended(&server, &["ls", "other"]).1, "");
    assert!(ended(&server, &["queue", "a"]).1.contains("export on "));
    let details = ended(&server, &["inspect", "a"]).1;
    assert!(details.contains("import on ") && details.contains("export on "), "{details}");
}

#[tokio::test]
async fn unused_names_are_reported() {
    let server = Server::start();
    let said = |arguments: &[&str]| {
        let (code, out, said) = ended(&server, arguments);
        assert_eq!((code, out), (0, String::new()));
        said
    };
    assert_eq!(said(&["inspect", "a"]), "leasehold: nobody holds or waits for \"a\"\n");
    assert_eq!(said(&["queue", "a"]), "leasehold: nobody waits for \"a\"\n");

    assert_eq!(ended(&server, &["semaphore", "gpu", "-N", "4", "--", "true"]).0, 0);
    assert_eq!(said(&["ls"]), "", "all permits are free");
    assert!(ended(&server, &["inspect", "gpu"]).1.contains("0 of 4 permits"));
}

#[tokio::test]
async fn force_release_ends_exactly_the_hold_that_was_seen() {
    let server = Server::start();
    let mut first = start(&server, &["lock", "a", "--label", "first"]).await;
    assert_eq!(first.hear().await.unwrap(), "ready");
    let seen = document(&server, &["inspect", "a"])["locks"][0]["holders"][0]["trace"].take();
    let end = ["force-release", "a", "--trace", seen.as_str().unwrap()];
    let mut second = start(&server, &["lock", "a", "--label", "second"]).await;
    queued(&server, "a", 1).await;
    let (code, out, _) = ended(&server, &end);
    assert!(code == 0 && out.contains("first on "), "{out}");
    assert_eq!(second.hear().await.unwrap(), "ready");
    assert_eq!(ended(&server, &end).0, 1, "the next holder keeps the lock");
    assert!(ended(&server, &["inspect", "a"]).1.contains("second on "));
}

#[test]
fn doctor_judges_the_server() {
    let server = Server::start();
    let found = document(&server, &["doctor"]);
    let subjects = found["findings"].as_array().unwrap().iter().map(|it| it["subject"].clone());
    let subjects: Vec<_> = subjects.collect();
    for subject in ["server", "eviction", "rights", "clock"] {
        assert!(subjects.contains(&subject.into()), "{found}");
    }
    let replica = Server::builder().replica_of(&server.addr().port().to_string()).start();
    let (code, out, said) = ended(&replica, &["doctor"]);
    assert!(code == 1 && out.contains("problem"), "{code} {out} {said}");
    let old = leasehold_tests::rig::server_without(&["ZMSCORE"]);
    let (code, out, said) = ended(&old, &["doctor"]);
    assert!(code == 1 && out.contains("6.2 or newer"), "{code} {out} {said}");
}

#[test]
fn completions_and_manual_are_printed() {
    let server = Server::start();
    assert!(ended(&server, &["completions", "bash"]).1.contains("force-release"));
    assert!(ended(&server, &["man"]).1.contains("force\\-release"));
    assert!(ended(&server, &["man", "lock"]).1.contains("at\\-least"));
    assert_eq!(ended(&server, &["man", "nonsense"]).0, 64);
}
