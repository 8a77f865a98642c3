//! `Session::preflight` reports problems of a server.

use leasehold::{Preflight, Session, Severity, Subject};
use leasehold_tests::fake::Switch;
use leasehold_tests::observe::{kill_connections, server_without};
use leasehold_tests::proxy::Profile;
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::units::SECOND;
use leasehold_tests::{FaultProxy, Pick, Server, acl, eventually};

async fn preflight(server: &Server) -> Preflight {
    session(&server.url()).await.preflight().await.expect("an answer")
}

fn worst(found: &Preflight, subject: Subject) -> Severity {
    found.about(subject).map(|finding| finding.severity).max().expect("a finding")
}

#[track_caller]
fn assert_says(found: &Preflight, subject: Subject, severity: Severity, words: &str) {
    let mut findings = found.about(subject);
    assert!(findings.any(|it| it.severity == severity && it.text.contains(words)), "{found}");
}

#[tokio::test]
async fn prefix_from_an_env_file_is_reported() {
    let server = Server::start();
    let with_prefix = async |prefix| {
        let builder = Session::builder(server.url()).unwrap().connect_timeout(TIMEOUT);
        builder.prefix(prefix).connect().await.unwrap().preflight().await.unwrap()
    };
    assert_says(
        &with_prefix("app:\r").await,
        Subject::Server,
        Severity::Warning,
        r"ends with '\r'",
    );
    assert!(worst(&with_prefix("app:").await, Subject::Server) < Severity::Warning);
}

/// Eviction is one of these settings.
#[tokio::test]
async fn settings_of_a_server_are_judged() {
    let memory = [("--maxmemory", "100mb"), ("--maxmemory-policy", "volatile-lru")];
    let cases: [(&[_], _, _, _); 4] = [
        (
            &[("--appendonly", "no")],
            Subject::Persistence,
            Severity::Warning,
            "a restart loses every queued job",
        ),
        (&[("--appendonly", "yes")], Subject::Persistence, Severity::Good, "not yet written"),
        (&memory, Subject::Eviction, Severity::Warning, "may evict a held lock"),
        (&memory[..1], Subject::Eviction, Severity::Good, "renewals and releases work"),
    ];
    for (arguments, subject, expected, words) in cases {
        let builder =
            arguments.iter().fold(Server::builder(), |it, (name, value)| it.arg(name, value));
        let server = builder.start();
        let found = preflight(&server).await;
        assert_eq!(worst(&found, subject), expected, "{found}");
        assert_says(&found, subject, expected, words);
        let others = found.findings.iter().filter(|finding| finding.subject != subject);
        let warnings = others.filter(|finding| finding.severity > Severity::Note);
        assert_eq!(warnings.count(), 0, "{found}");
        assert_eq!(server.dbsize().await, 0, "the preflight leaves no keys");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "LD_PRELOAD needs Linux")]
async fn roles_and_clocks_are_judged() {
    let (master, replica) = (Server::builder().clock_shim().start(), Server::start());
    assert_eq!(worst(&preflight(&master).await, Subject::Clock), Severity::Good);
    run_command(&replica, &["REPLICAOF", "127.0.0.1", &master.addr().port().to_string()]).await;
    assert_eq!(worst(&preflight(&replica).await, Subject::Role), Severity::Problem);
    run_command(&master, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]).await;
    let is_counted = async || preflight(&master).await.to_string().contains("1 replicas:");
    eventually(TIMEOUT, "the replica has its data", is_counted).await;
    assert_says(&preflight(&master).await, Subject::Replicas, Severity::Note, "write is not set");
    master.clock().forward(600 * SECOND);
    assert_says(&preflight(&master).await, Subject::Clock, Severity::Note, "only the server's");
    let session = session(&master.url()).await;
    master.kill();
    assert!(session.preflight().await.is_err());
}

/// The user has only the rights that locks need, so `INFO` can't tell the servers apart.
#[tokio::test]
async fn address_of_two_masters_is_a_problem() {
    let (first, second) = (Server::start(), Server::start());
    for server in [&first, &second] {
        acl::user(server, "app", "").await;
    }
    let address = Switch::to(&first);
    let url = acl::url(&first, "app")
        .replace(&first.addr().port().to_string(), &address.port().to_string());
    let session = session(&url).await;
    let found = session.preflight().await.unwrap();
    assert_eq!(found.about(Subject::Role).count(), 1, "{found}");
    for (masters, missed) in [(&[&first, &second][..], "4 of 8"), (&[&second], "8 of 8")] {
        address.balance_over(masters);
        let found = session.preflight().await.unwrap();
        assert_eq!(worst(&found, Subject::Role), Severity::Problem, "{found}");
        let text = found.to_string();
        assert!(text.contains("more than one master") && text.contains(missed), "{found}");
        assert_eq!((first.dbsize().await, second.dbsize().await), (0, 0));
    }
}

/// Neither a replica nor a connection that the server refuses can grant anything.
#[tokio::test]
async fn connections_that_fail_are_no_second_master() {
    let (master, small) = (Server::start(), Server::builder().arg("--maxclients", "8").start());
    let replica = Server::builder().replica_of(&master.addr().port().to_string()).start();
    let address = Switch::to(&master);
    let sessions = [session(&address.url()).await, session(&small.url()).await];
    sessions[0].preflight().await.unwrap(); // Now all of its own connections lead to the master.
    address.balance_over(&[&master, &replica]);
    for session in sessions {
        let found = session.preflight().await.unwrap();
        assert_eq!(worst(&found, Subject::Role), Severity::Note, "{found}");
        assert!(found.to_string().contains("a new one fails"), "{found}");
    }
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

/// Some commands are needed so rarely that no trial of a lock calls them.
#[tokio::test]
async fn every_missing_right_is_a_finding() {
    let server = Server::start();
    acl::user(&server, "app", "").await;
    let session = session(&acl::url(&server, "app")).await;
    for right in acl::commands().concat() {
        // The server has forgotten its scripts, so the session needs EVAL.
        run_command(&server, &["SCRIPT", "FLUSH"]).await;
        acl::change(&server, "app", &format!("-{right}")).await;
        let found = session.preflight().await.unwrap();
        assert!(found.worst() >= Severity::Warning, "without {right}: {found}");
        acl::change(&server, "app", &format!("+{right}")).await;
    }
    assert_eq!(session.preflight().await.unwrap().worst(), Severity::Note);
    acl::change(&server, "app", "-eval").await;
    let found = session.preflight().await.unwrap();
    assert_eq!(found.worst(), Severity::Problem, "with the scripts loaded: {found}");
}

#[tokio::test]
async fn findings_say_what_a_missing_right_costs() {
    let server = Server::start();
    for (right, subject, severity, words) in [
        ("time", Subject::Clock, Severity::Problem, "may not call TIME, so no script can run"),
        ("zrandmember", Subject::Rights, Severity::Warning, "some calls fail, because ZRANDMEMBER"),
        ("eval", Subject::Rights, Severity::Problem, "once the server has forgotten the scripts"),
        ("subscribe", Subject::Messages, Severity::Warning, "waiters get no messages"),
    ] {
        acl::user(&server, "app", "").await;
        let session = session(&acl::url(&server, "app")).await;
        session.preflight().await.unwrap(); // Now the server has all scripts.
        acl::change(&server, "app", &format!("-{right}")).await;
        assert_says(&session.preflight().await.unwrap(), subject, severity, words);
    }
}

/// The service changes after the session has opened.
#[tokio::test]
async fn lost_message_of_a_release_is_a_warning() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let session = session(proxy.url()).await;
    proxy.imitate(Profile::ShardedMessages);
    let found = session.preflight().await.unwrap();
    assert_says(&found, Subject::Messages, Severity::Warning, "up to a second late");
}

#[tokio::test]
async fn failed_renewals_are_findings() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let session = session(proxy.url()).await;
    let renew = leasehold_lua::scripts().into_iter().find(|it| it.name() == "mutex/renew").unwrap();
    let renewals = || Pick::any().containing(redis::Script::new(renew.source()).get_hash());

    proxy.replace_replies(renewals(), "*3\r\n:1\r\n:0\r\n:0"); // The lock is absent.
    let found = session.preflight().await.unwrap();
    assert_says(&found, Subject::Renewals, Severity::Problem, "may lead to several servers");
    assert_says(&found, Subject::Role, Severity::Note, "a lock has vanished");

    proxy.replace_replies(renewals(), "-ERR out of order");
    let found = session.preflight().await.unwrap();
    assert_says(&found, Subject::Renewals, Severity::Problem, "renewing several locks fails");
    assert!(!found.to_string().contains("several servers"), "{found}");
}

#[tokio::test]
async fn missing_commands_are_findings() {
    let server = server_without(&["INFO", "WAIT", "ZRANDMEMBER", "SCAN"]);
    let found = preflight(&server).await;
    let says = |subject, part| found.about(subject).any(|finding| finding.text.contains(part));
    use Subject::{Eviction, Memory, Persistence, Replicas, Role};
    for subject in [Subject::Server, Role, Eviction, Persistence, Replicas, Memory] {
        assert!(says(subject, "unknown: "), "{subject:?}: {found}");
        assert!(found.about(subject).all(|finding| finding.severity == Severity::Note), "{found}");
    }
    assert!(says(Replicas, "wait_replicas") && says(Subject::Rights, "ZRANDMEMBER"), "{found}");
    assert_eq!(found.worst(), Severity::Warning, "{found}");
}

#[tokio::test]
async fn trials_count_and_the_version_does_not() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let session = session(proxy.url()).await;
    for (info, named) in [
        ("redis_version:4.0.0", "redis 4.0.0"),
        ("redis_version:4.0.0\r\nkvrocks_version:2.14.0", "kvrocks 2.14.0"),
    ] {
        let reply = format!("${}\r\n{info}", info.len());
        proxy.replace_replies(Pick::any().containing("$4\r\nINFO\r\n"), &reply);
        let found = session.preflight().await.unwrap();
        assert_eq!(found.worst(), Severity::Note, "{found}");
        assert!(found.about(Subject::Server).any(|it| it.text == named), "{found}");
    }
}

/// The server's setting `timeout` closes idle connections.
#[tokio::test]
async fn closed_connection_is_no_finding() {
    let server = Server::start();
    let session = session(&server.url()).await;
    kill_connections(&server, "normal").await;
    let found = session.preflight().await.unwrap();
    assert_eq!(found.worst(), Severity::Good, "{found}");
}

#[tokio::test]
async fn tokens_that_fill_the_memory_are_reported() {
    let server = Server::builder().arg("--maxmemory", "8mb").start();
    let fill = async |pattern: &str| {
        let script =
            "for i = 1, 25000 do redis.call('SET', ARGV[1]:format(i), 1e15, 'EX', 3600) end";
        server.flushall().await;
        run_command(&server, &["EVAL", script, "0", pattern]).await;
        preflight(&server).await
    };
    let found = fill("cache:{order-%d}:token").await;
    assert_eq!(worst(&found, Subject::Memory), Severity::Good, "{found}");
    let found = fill("app:lh1:mutex:{order-%d}:token").await;
    assert_eq!(worst(&found, Subject::Memory), Severity::Warning, "{found}");
    // The sample of about 1,000 keys may include the marker of the grace.
    let is_said = |count| found.to_string().contains(&format!("about {count} fencing tokens"));
    assert!((24_970..=25_001).any(is_said), "{found}");
    assert!(found.to_string().contains("a shorter fence_memory"), "{found}");
    run_command(&server, &["CONFIG", "SET", "maxmemory", "100mb"]).await;
    assert_eq!(worst(&preflight(&server).await, Subject::Memory), Severity::Good);
}
