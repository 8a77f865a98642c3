//! Sessions on a cluster. Every call goes to the node of its key, and every message comes from there.

use std::time::Duration;

use leasehold_fair_lock::FairLock;
use leasehold_multi_lock::MultiLock;
use leasehold_mutex::{
    BackendErrorKind, ConnectError, Event, LockOptions, LostReason, Mutex, Name, Session, Severity,
    Subject,
};
use leasehold_rwlock::RwLock;
use leasehold_tests::markdown::code_block;
use leasehold_tests::order::{acquire_in_a_burst, assert_keeps_order, patient_lock};
use leasehold_tests::scene::{EventLog, TIMEOUT, inboxes, mutex, run_command};
use leasehold_tests::topology::Cluster;
use leasehold_tests::units::SECOND;
use leasehold_tests::{Server, acl, eventually};

use crate::{info, primitives, shared_cluster};

async fn session(cluster: &Cluster) -> Session {
    // One address is enough, because the session finds the other nodes.
    let builder = Session::cluster_builder(&cluster.urls()[..1]).expect("a URL");
    builder.connect().await.expect("a session")
}

/// Names with characters that have a special meaning for clusters, keys or text.
const ODD_NAMES: &str =
    "{} { } }{ {tag} {{a}} a{b}c a{b x{}y : = % %7B lh1:mutex:{a}:queue \0 \r\n \u{e4}\u{1f512}";

/// The rule for `ACL SETUSER app` from the guide.
fn documented_rule() -> Vec<&'static str> {
    let guide = include_str!("../../../crates/leasehold/src/guide/operations.md");
    let (_, rule) =
        code_block(guide, "SETUSER app on").split_once("SETUSER app ").expect("the rule");
    assert!(guide.contains("A cluster also needs `+cluster|slots`"));
    rule.split_whitespace().collect()
}

/// I17: no node refuses a command or redirects a call to another node.
#[tokio::test]
async fn every_primitive_works_with_the_documented_rights() {
    let cluster = shared_cluster().await;
    for node in cluster.nodes() {
        run_command(node, &[&["ACL", "SETUSER", "app"], &documented_rule()[..]].concat()).await;
    }
    let urls = cluster.nodes().iter().map(|node| format!("redis://app:password@{}/", node.addr()));
    let builder = || Session::cluster_builder(urls.clone()).expect("URLs").prefix("app:");
    let Err(ConnectError::Connect(error)) = builder().connect().await else {
        panic!("a cluster needs another right than a single server")
    };
    assert_eq!(error.kind(), BackendErrorKind::NoPermission);
    assert_ne!(acl::refused(&cluster.nodes()[0], "app").await, [""; 0], "refusals are recorded");
    for node in cluster.nodes() {
        run_command(node, &["ACL", "LOG", "RESET"]).await;
        run_command(node, &["ACL", "SETUSER", "app", "+cluster|slots"]).await;
    }

    let session = builder().connect().await.expect("a session");
    for name in ODD_NAMES.split(' ').chain([" "]) {
        primitives::use_all(&session, name).await;
    }
    session.shutdown(TIMEOUT).await.expect("a clean shutdown");
    for node in cluster.nodes() {
        assert!(
            node.keys().await.iter().any(|key| key.starts_with(b"app:")),
            "every node was used"
        );
        assert_eq!(acl::refused(node, "app").await, Vec::<String>::new());
        let errors = info(node, "errorstats").await;
        for word in ["MOVED", "CROSSSLOT", "ASK", "TRYAGAIN"] {
            assert!(!errors.contains(&format!("errorstat_{word}:")), "{errors}");
        }
    }
}

/// The session has an inbox on every master, and sends scripts again that a master has forgotten.
#[tokio::test]
async fn grants_and_losses_are_pushed_from_every_master() {
    // In the shared cluster, the calls of other tests would be sent again too, and lose their order.
    let cluster = &Cluster::start(3, 0).await;
    let (one, two) = (session(cluster).await, session(cluster).await);
    for name in cluster.name_for_each_master("push").await {
        for node in cluster.nodes() {
            run_command(node, &["SCRIPT", "FLUSH"]).await;
        }
        let [lock, next] = [&one, &two].map(|it| mutex(it, &name, LockOptions::default()));
        let before = two.statistics().pushed_grants;
        let guard = lock.acquire().await.unwrap();
        let release = async {
            let queues = async || lock.queue().await.unwrap().length == 1;
            eventually(TIMEOUT, "it queues", queues).await;
            guard.release().await.unwrap();
        };
        let (next, ()) = tokio::join!(next.acquire(), release);
        assert_eq!(
            two.statistics().pushed_grants,
            before + 1,
            "only one copy of the message counts"
        );
        assert_eq!(lock.force_release(|_| true).await.unwrap().len(), 1);
        let reason = tokio::time::timeout(TIMEOUT, next.unwrap().lost()).await;
        assert_eq!(reason.expect("the loss is reported"), LostReason::ForceReleased);
    }
}

#[tokio::test]
async fn locks_in_a_hundred_slots_are_renewed() {
    let session = session(shared_cluster().await).await;
    let (lease, mut held) = (6 * SECOND, Vec::new());
    for number in 0..100 {
        let lock =
            mutex(&session, &format!("renewed-{number}"), LockOptions::default().lease(lease));
        held.push((lock.acquire().await.unwrap(), std::time::Instant::now()));
    }
    let are_renewed = async || {
        held.iter().all(|(guard, since)| since.elapsed() + guard.remaining() > lease + SECOND)
    };
    eventually(TIMEOUT, "all are renewed", are_renewed).await;
}

/// I16: one script acquires all members in the same slot, and they get the same token. Members in different slots
/// are acquired one after the other.
#[tokio::test]
async fn multi_lock_members_can_be_on_several_masters() {
    let cluster = shared_cluster().await;
    let session = session(cluster).await;
    let names = cluster.name_for_each_master("member").await;
    let fair = FairLock::new(&session, &*names[2]).unwrap();
    let lock = mutex(&session, &names[0], LockOptions::default());
    let shared = RwLock::new(&session, &*names[1]).unwrap();
    let tokens = async |lock: MultiLock| {
        let guard = lock.acquire().await.unwrap();
        let tokens: Vec<_> = guard.tokens().map(|(_, token)| token).collect();
        guard.release().await.unwrap();
        tokens
    };
    for lock in [
        MultiLock::of(&shared.write()).and(&lock).and(&fair),
        MultiLock::of(&fair).and(&lock).and(&shared.write()),
    ] {
        let tokens = tokens(lock).await;
        assert!(
            tokens[0] < tokens[1] && tokens[1] < tokens[2],
            "acquired in the order of the keys"
        );
    }
    let member = |name| Mutex::new(&session, Name::in_group("accounts", name)).unwrap();
    let tokens = tokens(MultiLock::of(&member("1")).and(&member("2"))).await;
    assert_eq!(tokens[0], tokens[1]);

    let held = shared.read().acquire().await.unwrap();
    let all = MultiLock::of(&fair).and(&lock).and(&shared.write());
    assert!(all.try_acquire().await.unwrap().is_none());
    let is_free = async || !lock.is_locked().await.unwrap() && !fair.is_locked().await.unwrap();
    eventually(TIMEOUT, "the members on other masters are free", is_free).await;
    held.release().await.unwrap();
}

#[tokio::test]
async fn session_finds_the_cluster_by_one_node() {
    let none: [&str; 0] = [];
    assert!(matches!(Session::cluster_builder(none), Err(ConnectError::Url)));
    assert!(matches!(Session::cluster_builder(["unix:///tmp/a"]), Err(ConnectError::Url)));
    let alone = Server::start();
    let refused = Session::cluster_builder([alone.url()]).unwrap().connect().await;
    let Err(ConnectError::Connect(error)) = refused else { panic!("{refused:?}") };
    assert!(error.to_string().contains("cluster support disabled"), "{error}");
    alone.kill();
    let cluster = shared_cluster().await;
    let builder = Session::cluster_builder([alone.url(), cluster.urls()[1].clone()]).unwrap();
    let session = builder.connect().await.unwrap();
    mutex(&session, "seeds", LockOptions::default())
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[tokio::test]
async fn preflight_checks_every_master() {
    let cluster = shared_cluster().await;
    let report = session(cluster).await.preflight().await.unwrap();
    for subject in [Subject::Server, Subject::Role, Subject::Rights, Subject::Messages] {
        let findings: Vec<_> = report.about(subject).collect();
        assert_eq!(findings.len(), 3, "{report}");
        for (node, finding) in cluster.nodes().iter().zip(findings) {
            assert!(finding.text.starts_with(&format!("{}: ", node.addr())), "{finding}");
            assert_eq!(finding.severity, Severity::Good, "{finding}");
        }
    }
}

/// The session keeps trying to release the locks of the frozen master for ten minutes.
#[tokio::test]
async fn frozen_master_delays_no_release_at_another() {
    let cluster = Cluster::start(2, 0).await;
    for node in cluster.nodes() {
        run_command(node, &["CONFIG", "SET", "cluster-node-timeout", "600000"]).await;
    }
    let (ours, theirs) = (session(&cluster).await, session(&cluster).await);
    let options = LockOptions::default().lease(600 * SECOND);
    let (names, mut others) = (cluster.name_for_each_master("a").await, Vec::new());
    for number in 0..300 {
        let name = Name::in_group(names[1].as_str(), number.to_string());
        let lock = Mutex::with_options(&ours, name, options.clone()).unwrap();
        others.push(lock.acquire().await.unwrap());
    }
    assert!(cluster.nodes()[1].dbsize().await >= 300);
    let guard = mutex(&ours, &names[0], options.clone()).acquire().await.unwrap();
    cluster.nodes()[1].freeze();
    drop(others);
    drop(guard);
    let next = mutex(&theirs, &names[0], options).acquire_within(TIMEOUT).await;
    next.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn session_opens_while_a_master_is_down() {
    let cluster = Cluster::start(3, 0).await;
    for node in cluster.nodes() {
        run_command(node, &["CONFIG", "SET", "cluster-node-timeout", "600000"]).await;
    }
    let names = cluster.name_for_each_master("a").await;
    cluster.nodes()[1].freeze();
    cluster.nodes()[2].kill();
    let events = EventLog::default();
    let builder = Session::cluster_builder(&cluster.urls()[..1]).unwrap();
    let builder = builder.connect_timeout(3 * SECOND).response_timeout(3 * SECOND);
    let session = events.record(builder).connect().await.unwrap();
    assert_eq!(events.all(), [Event::InboxDown]);
    let lock = |name: &str| mutex(&session, name, LockOptions::default().max_wait(TIMEOUT));
    lock(&names[0]).acquire().await.unwrap().release().await.unwrap();

    cluster.nodes()[1].thaw();
    let subscribed = async || inboxes(&cluster.nodes()[1]).await == 1;
    eventually(TIMEOUT, "the session subscribes at the master that is back", subscribed).await;
    lock(&names[1]).acquire().await.unwrap().release().await.unwrap();
    let report = session.preflight().await.unwrap();
    let problems = report.findings.iter().filter(|it| it.severity == Severity::Problem);
    let [problem] = problems.collect::<Vec<_>>()[..] else { panic!("{report}") };
    assert!(problem.text.contains(&cluster.nodes()[2].addr().to_string()), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn calls_of_one_task_keep_their_order() {
    let cluster = Cluster::start(3, 0).await;
    let prepare = async || patient_lock(Session::cluster_builder(cluster.urls()).unwrap()).await;
    assert_keeps_order(cluster.nodes(), prepare, acquire_in_a_burst).await;
}

#[tokio::test]
async fn only_locks_of_a_dead_master_are_bypassed() {
    let cluster = Cluster::start(3, 0).await;
    for node in cluster.nodes() {
        run_command(node, &["CONFIG", "SET", "cluster-node-timeout", "600000"]).await;
    }
    let (names, session) = (cluster.name_for_each_master("a").await, session(&cluster).await);
    cluster.nodes()[2].kill();
    for (master, is_acquired) in [(2, false), (0, true), (2, false)] {
        let options = LockOptions::default().wait_forever();
        let lock = RwLock::with_options(&session, names[master].as_str(), options).unwrap();
        let guard =
            leasehold_runtime::engine::acquire_or_bypass_after(lock.write(), Duration::ZERO)
                .await
                .unwrap();
        assert_eq!(guard.is_some(), is_acquired, "master {master}");
    }
}

#[tokio::test]
async fn preflight_warns_of_a_node_without_a_host_name() {
    let cluster = Cluster::start(1, 0).await;
    let session = session(&cluster).await;
    let node = &cluster.nodes()[0];
    let warnings = async || {
        let report = session.preflight().await.expect("a report");
        report.about(Subject::Renewals).filter(|it| it.severity == Severity::Warning).count()
    };
    assert_eq!(warnings().await, 0);
    run_command(node, &["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"]).await;
    assert_eq!(warnings().await, 1);
    run_command(node, &["CONFIG", "SET", "cluster-announce-hostname", "localhost"]).await;
    assert_eq!(warnings().await, 0);
}
