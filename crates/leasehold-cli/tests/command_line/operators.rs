//! The commands for operators, which show and end holds.

use std::time::Duration;

use leasehold::{Job, Schedule};
use leasehold_tests::fake::Switch;
use leasehold_tests::scene::{queued, session};
use leasehold_tests::{Server, eventually};
use serde_json::{Value, json};

use crate::running::{PATIENCE, Running};
use crate::{ended, leasehold};

pub(crate) fn document(server: &Server, arguments: &[&str]) -> Value {
    let (code, out, said) = ended(server, &[arguments, &["-o", "json"]].concat());
    assert_eq!(code, 0, "{said}");
    serde_json::from_str(&out).expect("JSON")
}

async fn start(server: &Server, arguments: &[&str]) -> Running {
    let hold = ["--", "sh", "-c", "echo ready; exec sleep 1000"];
    Running::start(&mut leasehold(&server.url(), &[arguments, &hold[..]].concat()))
}

/// The README documents these fields, so programs rely on them.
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
    let expected =
        json!({ "position": 0, "label": "sh", "alive": true, "exclusive": true, "permits": 1 });
    assert_eq!(waiter, expected);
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
async fn inspect_shows_what_each_waiter_wants() {
    let server = Server::start();
    for (command, shares, shown) in [
        (&["semaphore", "gpu", "-N", "4", "--permits"][..], ["1", "4", "1"], ["1", "4", "1"]),
        (
            &["lock", "catalog", "--kind"],
            ["read", "write", "read"],
            ["shared", "exclusive", "shared"],
        ),
    ] {
        let inspect = ["inspect", command[1]];
        let mut processes = Vec::new();
        for (waiting, share) in shares.into_iter().enumerate() {
            processes.push(start(&server, &[command, &[share]].concat()).await);
            let is_listed = async || document(&server, &inspect)["locks"][0]["waiting"] == waiting;
            eventually(PATIENCE, "it holds or waits", is_listed).await;
        }
        let out = ended(&server, &inspect).1;
        println!("{out}");
        let rows = out.lines().skip(2).filter(|line| line.contains("sh on "));
        assert_eq!(rows.filter_map(|row| row.split(' ').next_back()).collect::<Vec<_>>(), shown);
    }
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

#[tokio::test]
async fn limit_is_shown_set_and_taken_back() {
    let server = Server::start();
    let limit = |arguments: &[&str]| {
        document(&server, &[&["limit", "gpu"], arguments].concat())["locks"][0]["limit"].take()
    };
    let (code, _, said) = ended(&server, &["limit", "gpu"]);
    assert!(code == 1 && said.contains("its next use sets one"), "{code} {said}");
    assert_eq!(ended(&server, &["limit", "gpu", "--reset"]).0, 1);
    let service = ["semaphore", "gpu", "-N", "1"];
    let mut first = start(&server, &service).await;
    assert_eq!(first.hear().await.unwrap(), "ready");
    assert_eq!(limit(&[]), 1);
    let mut second = start(&server, &service).await;
    assert_eq!(limit(&["5"]), 5);
    assert_eq!(second.hear().await.unwrap(), "ready");
    let table = ended(&server, &["limit", "gpu"]).1;
    assert_eq!(table.split_whitespace().skip(5).collect::<Vec<_>>(), ["gpu", "5", "2", "0"]);
    assert_eq!(limit(&["--reset"]), 1, "the number of the services");
    assert!(ended(&server, &["limit", "gpu", "--reset"]).2.contains("the same as before"));

    server.flushall().await;
    drop((first, second));
    assert_eq!([limit(&["5"]), limit(&["--reset"]), limit(&["3", "--reset"])], [5, 5, 3]);
}

#[tokio::test]
async fn semaphore_is_paused_shown_and_resumed() {
    let server = Server::start();
    let (code, out, said) = ended(&server, &["pause", "gpu", "150m"]);
    assert!(code == 0 && out.contains("paused, 2h") && said.contains("in use"), "{out} {said}");
    let listed = || document(&server, &["ls"])["locks"][0].clone();
    assert_eq!([&listed()["limit"], &listed()["holders"]], [&Value::Null, &json!([])]);
    assert!(listed()["resumes_in_ms"].as_u64().unwrap() > 7_200_000);

    let mut waiter = start(&server, &["semaphore", "gpu", "-N", "4"]).await;
    eventually(PATIENCE, "it waits", async || listed()["waiting"] == 1).await;
    assert_eq!(ended(&server, &["force-release", "gpu", "--all"]).0, 1);
    let (code, _, said) = ended(&server, &["limit", "gpu", "500000000"]);
    assert!(code == 78 && said.contains("paused semaphore must be below"), "{code} {said}");
    for command in ["ls", "inspect"] {
        let out = ended(&server, &[command, "gpu"]).1;
        assert!(out.contains("paused, 2h") && out.contains("left; 0 of 4 permits"), "{out}");
    }
    assert_eq!(ended(&server, &["resume", "gpu"]).0, 0);
    assert_eq!(waiter.hear().await.unwrap(), "ready");
    assert_eq!(listed()["resumes_in_ms"], Value::Null);
    assert_eq!(ended(&server, &["resume", "gpu"]).0, 1);

    for duration in ["0", "8d", "soon"] {
        assert_eq!(ended(&server, &["pause", "gpu", duration]).0, 64, "{duration}");
    }
    assert_eq!(ended(&server, &["limit", "gpu", "500000000"]).0, 0);
    assert_eq!(ended(&server, &["pause", "gpu", "1m"]).0, 78);
}

#[tokio::test]
async fn cancel_removes_exactly_the_waiter_that_was_seen() {
    let server = Server::start();
    let fair = |label| ["lock", "a", "--kind", "fair", "--label", label];
    let mut holder = start(&server, &fair("holder")).await;
    assert_eq!(holder.hear().await.unwrap(), "ready");
    let queue = || document(&server, &["queue", "a"])["locks"][0].take();
    let mut waiters = Vec::new();
    for label in ["one", "two", "three"] {
        waiters.push(start(&server, &fair(label)).await);
        eventually(PATIENCE, "it waits", async || queue()["waiting"] == waiters.len()).await;
    }
    let trace = queue()["waiters"][1]["trace"].take();
    let cancel = ["cancel", "a", "--trace", trace.as_str().unwrap()];
    let (code, out, _) = ended(&server, &cancel);
    assert!(code == 0 && out.contains("two on "), "{out}");
    assert_eq!(waiters[1].end().await.code(), Some(75));
    let (code, _, said) = ended(&server, &cancel);
    assert!(code == 1 && said.contains("other kinds cannot cancel a wait"), "{code} {said}");
    let all = document(&server, &["cancel", "a", "--all"])["locks"][0].take();
    assert_eq!([&all["waiters"][0]["label"], &all["waiters"][1]["label"]], ["one", "three"]);
    assert_eq!(queue()["holders"][0]["label"], "holder");
}

#[tokio::test]
async fn job_shows_its_last_and_next_run() {
    let server = Server::start();
    let (code, _, said) = ended(&server, &["job", "report"]);
    assert!(code == 1 && said.contains("no record of a job"), "{code} {said}");
    let session = session(&server.url()).await;
    let job = Job::new(&session, "report", Schedule::every(Duration::from_secs(1))).unwrap();
    let status = || document(&server, &["job"])["jobs"][0].clone();
    let is = async |outcome: &str| {
        eventually(PATIENCE, outcome, async || status()["last"]["outcome"] == outcome).await;
    };
    tokio::select! {
        _ = job.run(|_| std::future::pending()) => {}
        () = is("running") => {}
    }
    is("interrupted").await;
    let interrupted = status();
    let tick_ms = interrupted["last"]["tick_ms"].as_u64().unwrap();
    assert!(
        interrupted["next_ms"].as_u64().unwrap() > tick_ms && tick_ms % 1000 == 0,
        "{interrupted}"
    );
    assert_eq!(
        (&interrupted["name"], &interrupted["last"]["ended_ms"]),
        (&json!("report"), &Value::Null)
    );
    tokio::select! {
        _ = job.run(async |_| ()) => {}
        () = is("completed") => {}
    }
    let table = ended(&server, &["job", "report"]).1;
    assert!(table.contains("NEXT TICK") && table.contains("\nreport  20"), "{table}");
    assert!(!ended(&server, &["ls"]).1.contains("job"), "a record is no lock");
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
    let old = leasehold_tests::observe::server_without(&["ZMSCORE"]);
    let (code, out, said) = ended(&old, &["doctor"]);
    assert!(code == 1 && out.contains("6.2 or newer"), "{code} {out} {said}");
    assert!(!out.contains("lacks a feature"), "the finding repeats the kind of the error: {out}");
}

#[test]
fn doctor_fails_for_an_address_of_two_masters() {
    let (first, second) = (Server::start(), Server::start());
    let address = Switch::to(&first);
    address.balance_over(&[&first, &second]);
    let (code, out, said) = crate::read(&leasehold(&address.url(), &["doctor"]).output().unwrap());
    assert!(code == 69 && said.contains("more than one master"), "{code} {out} {said}");
}

#[test]
fn completions_and_manual_are_printed() {
    let server = Server::start();
    assert!(ended(&server, &["completions", "bash"]).1.contains("force-release"));
    assert!(ended(&server, &["man"]).1.contains("force\\-release"));
    assert!(ended(&server, &["man", "lock"]).1.contains("at\\-least"));
    assert_eq!(ended(&server, &["man", "nonsense"]).0, 64);
}

#[tokio::test]
async fn waiting_command_reports_a_pause_at_once() {
    let server = Server::start();
    assert_eq!(ended(&server, &["pause", "gpu", "150m"]).0, 0);
    let outer =
        ["lock", "a", "sh", "-c", "exec \"$0\" semaphore gpu -N 1 true 2>&1", crate::PROGRAM];
    let mut waiter = Running::start(&mut leasehold(&server.url(), &outer));
    assert!(waiter.hear().await.unwrap().contains("is paused for another 2h"));
}

#[tokio::test]
async fn command_that_gives_up_reports_a_pause() {
    let server = Server::start();
    assert_eq!(ended(&server, &["pause", "gpu", "150m"]).0, 0);
    for (wait, cause) in [("-n", "is busy: paused for another 2h"), ("-w1s", "has paused it")] {
        let attempt = |busy| ended(&server, &["semaphore", "gpu", "-N1", wait, "-E", busy, "true"]);
        let (code, _, said) = attempt("75");
        assert!(code == 75 && said.contains(cause), "{code} {said}");
        assert_eq!(attempt("0"), (0, String::new(), String::new()), "cron sends no mail");
    }
}

#[tokio::test]
async fn huge_limit_does_not_fit_a_pause() {
    let server = Server::start();
    assert_eq!(ended(&server, &["pause", "gpu", "150m"]).0, 0);
    for arguments in [
        &["limit", "gpu", "500000000"][..],
        &["limit", "gpu", "500000000", "--reset"],
        &["semaphore", "gpu", "-N", "500000000", "true"],
    ] {
        let (code, _, said) = ended(&server, arguments);
        let message = "leasehold: the limit of a paused semaphore must be below 500000000\n";
        assert_eq!((code, &*said), (78, message), "{arguments:?}");
    }
}
