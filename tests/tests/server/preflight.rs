//! `Session::preflight` reports problems of a server.

use leasehold::{Preflight, Session, Severity, Subject};
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::{Server, acl, eventually};

use crate::SECOND;

async fn preflight(server: &Server) -> Preflight {
    session(&server.url()).await.preflight().await.expect("an answer")
}

fn worst(found: &Preflight, subject: Subject) -> Severity {
    found.about(subject).map(|finding| finding.severity).max().expect("a finding")
}

/// B108: eviction is one of these settings.
#[tokio::test]
async fn settings_of_a_server_are_judged() {
    let memory = [("--maxmemory", "100mb"), ("--maxmemory-policy", "volatile-lru")];
    let cases: [(&[_], _, _); 4] = [
        (&[], Subject::Persistence, Severity::Note),
        (&[("--appendonly", "yes")], Subject::Persistence, Severity::Good),
        (&memory, Subject::Eviction, Severity::Warning),
        (&memory[..1], Subject::Eviction, Severity::Good),
    ];
    for (arguments, subject, expected) in cases {
        let builder =
            arguments.iter().fold(Server::builder(), |it, (name, value)| it.arg(name, value));
        let server = builder.start();
        let found = preflight(&server).await;
        assert_eq!(worst(&found, subject), expected, "{found}");
        let others = found.findings.iter().filter(|finding| finding.subject != subject);
        let warnings = others.filter(|finding| finding.severity > Severity::Note);
        assert_eq!(warnings.count(), 0, "{found}");
        assert_eq!(server.dbsize().await, 0, "the preflight leaves no keys");
    }
}

#[tokio::test]
async fn roles_and_clocks_are_judged() {
    let (master, replica) = (Server::builder().clock_shim().start(), Server::start());
    assert_eq!(worst(&preflight(&master).await, Subject::Clock), Severity::Good);
    run_command(&replica, &["REPLICAOF", "127.0.0.1", &master.addr().port().to_string()]).await;
    assert_eq!(worst(&preflight(&replica).await, Subject::Role), Severity::Problem);
    let seen = async || worst(&preflight(&master).await, Subject::Replicas) == Severity::Note;
    eventually(TIMEOUT, "the master knows its replica", seen).await;
    master.clock().forward(600 * SECOND);
    assert_eq!(worst(&preflight(&master).await, Subject::Clock), Severity::Note);
    let session = session(&master.url()).await;
    master.kill();
    assert!(session.preflight().await.is_err());
}

/// If a missing right affects only some primitives, the finding is a warning that names them.
#[tokio::test]
async fn missing_rights_are_judged_by_what_they_break() {
    let server = Server::start();
    let [_, special] = acl::commands();
    let cases = [
        (vec![], Severity::Good, vec![]),
        (special, Severity::Warning, vec!["a read-write lock's acquire", "a semaphore's acquire"]),
        (vec!["zadd"], Severity::Problem, vec!["waiting"]),
    ];
    for (taken, expected, named) in cases {
        acl::user(&server, "app", "").await;
        for right in taken {
            acl::change(&server, "app", &format!("-{right}")).await;
        }
        let session = Session::connect(&acl::url(&server, "app")).await.unwrap();
        let found = session.preflight().await.unwrap();
        assert_eq!(worst(&found, Subject::Rights), expected, "{found}");
        for name in named {
            let texts: Vec<_> = found.about(Subject::Rights).map(|it| &it.text).collect();
            assert!(texts.iter().any(|text| text.starts_with(name)), "{name}: {texts:?}");
        }
    }
}

#[tokio::test]
async fn missing_right_to_count_subscribers_is_reported() {
    let server = Server::start();
    acl::user(&server, "app", "").await;
    let session = session(&acl::url(&server, "app")).await;
    assert_eq!(worst(&session.preflight().await.unwrap(), Subject::Messages), Severity::Good);
    acl::change(&server, "app", "-pubsub").await;
    let found = session.preflight().await.unwrap();
    assert_eq!(worst(&found, Subject::Messages), Severity::Warning, "{found}");
    assert!(found.to_string().contains("PUBSUB NUMSUB"), "{found}");
}
