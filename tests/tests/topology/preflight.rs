//! The preflight on a cluster that is being resharded.

use std::future::poll_fn;
use std::task::Poll;

use leasehold::{Preflight, Session, Severity, Subject};
use leasehold_tests::scene::{TIMEOUT, run_command};
use leasehold_tests::topology::Cluster;
use leasehold_tests::{Server, acl};

const SLOTS: u16 = 16_384;

/// Two masters, of which the second has no slots.
async fn cluster() -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.add_master().await;
    for node in cluster.nodes() {
        // Opening all slots blocks a node, and the other one must not take that for a failure.
        run_command(node, &["CONFIG", "SET", "cluster-node-timeout", "600000"]).await;
    }
    cluster
}

async fn session(cluster: &Cluster) -> Session {
    let builder = Session::cluster_builder(cluster.urls()).unwrap().response_timeout(TIMEOUT);
    builder.connect().await.unwrap()
}

/// Sends `CLUSTER SETSLOT` for the first `count` slots.
fn set_slots(node: &Server, count: u16, state: &[&str]) {
    let mut commands = redis::pipe();
    for slot in 0..count {
        commands.cmd("CLUSTER").arg(("SETSLOT", slot, state));
    }
    commands.atomic().exec(&mut node.client()).unwrap();
}

/// The preflight's locks have random names, so the test opens many slots, and runs it many times.
#[tokio::test]
async fn moving_slots_are_only_a_warning() {
    let cluster = cluster().await;
    let [source, target] = cluster.nodes() else { unreachable!("started above") };
    let session = session(&cluster).await;
    let ids = [cluster.id(0).await, cluster.id(1).await];
    // Until the target imports the slots, the two nodes redirect each call to each other.
    for (node, state) in [(source, ["MIGRATING", &ids[1]]), (target, ["IMPORTING", &ids[0]])] {
        set_slots(node, SLOTS / 4, &state);
        let mut reports = String::new();
        for _ in 0..10 {
            let report = session.preflight().await.unwrap();
            assert!(report.worst() <= Severity::Warning, "{report}");
            reports += &report.to_string();
        }
        assert!(reports.contains("is moving"), "{reports}");
        assert!(!reports.contains("fails:") && !reports.contains("calls fail"), "{reports}");
    }

    acl::change(source, "default", "-eval").await;
    let report = session.preflight().await.unwrap();
    assert_eq!(report.worst(), Severity::Problem, "a missing permission still counts: {report}");
}

#[tokio::test]
async fn master_that_grants_no_lock_is_a_problem() {
    let cluster = cluster().await;
    let [source, target] = cluster.nodes() else { unreachable!("started above") };
    let session = session(&cluster).await;
    let ids = [cluster.id(0).await, cluster.id(1).await];
    for (node, state) in [(source, ["MIGRATING", &ids[1]]), (target, ["IMPORTING", &ids[0]])] {
        set_slots(node, SLOTS, &state);
        let report = session.preflight().await.unwrap();
        assert_eq!(report.worst(), Severity::Problem, "{report}");
        assert!(report.to_string().contains("grants no locks"), "{report}");
        for subject in [Subject::Rights, Subject::Renewals] {
            assert!(report.about(subject).any(|it| it.text.contains("is moving")), "{report}");
            assert!(report.about(subject).all(|it| it.severity < Severity::Problem), "{report}");
        }
    }

    let plain = Session::builder(&source.client()).unwrap().response_timeout(TIMEOUT);
    let report = plain.connect().await.unwrap().preflight().await.unwrap();
    let has_failed = report.about(Subject::Rights).any(|it| it.severity == Severity::Problem);
    assert!(has_failed, "this session can't follow the slots: {report}");

    cluster.nodes().iter().for_each(|node| set_slots(node, SLOTS, &["STABLE"]));
    let report = session.preflight().await.unwrap();
    assert_eq!(report.worst(), Severity::Good, "{report}");
}

/// Only one name in 16,384 belongs to that master.
#[tokio::test]
async fn master_with_one_slot_is_checked() {
    let cluster = cluster().await;
    cluster.move_slot_of(b"a", 1).await;
    cluster.wait_until_stable().await;
    let session = session(&cluster).await;
    let report = session.preflight().await.unwrap();
    assert_eq!(report.worst(), Severity::Good, "{report}");

    acl::change(&cluster.nodes()[1], "default", "-evalsha").await;
    for _ in 0..3 {
        let report = session.preflight().await.unwrap();
        for subject in [Subject::Rights, Subject::Messages, Subject::Renewals] {
            assert!(report.about(subject).any(|it| it.severity == Severity::Problem), "{report}");
        }
    }
}

/// Runs a preflight, during which the second master loses its only slot to the node `to`, and `then` runs.
async fn preflight_during_a_drain(cluster: &Cluster, to: usize, then: impl FnOnce()) -> Preflight {
    cluster.move_slot_of(b"a", 1).await;
    cluster.wait_until_stable().await;
    let session = session(cluster).await;

    // Suspend the preflight early in its checks of the first master.
    let mut preflight = Box::pin(session.preflight());
    let mut first = cluster.nodes()[0].client();
    poll_fn(|context| {
        assert!(preflight.as_mut().poll(context).is_pending());
        let calls: String = redis::cmd("INFO").arg("commandstats").query(&mut first).unwrap();
        if calls.contains("cmdstat_wait") { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    cluster.begin_move(b"a", to).await;
    // The drained node hears of this from the new owner. As a replica, it would refuse the command.
    let (slot, id) = (cluster.slot_of(b"a").await.to_string(), cluster.id(to).await);
    run_command(&cluster.nodes()[to], &["CLUSTER", "SETSLOT", &slot, "NODE", &id]).await;
    cluster.wait_until_stable().await;
    then();
    preflight.await.unwrap()
}

#[tokio::test]
async fn drained_master_may_become_a_replica() {
    let report = preflight_during_a_drain(&cluster().await, 0, || ()).await;
    assert_eq!(report.worst(), Severity::Note, "{report}");
    assert_eq!(report.about(Subject::Server).count(), 1, "{report}");
}

#[tokio::test]
async fn drained_master_may_redirect_the_checks() {
    let cluster = cluster().await;
    run_command(&cluster.nodes()[1], &["CONFIG", "SET", "cluster-allow-replica-migration", "no"])
        .await;
    let report = preflight_during_a_drain(&cluster, 0, || ()).await;
    assert_eq!(report.worst(), Severity::Note, "{report}");
    assert!(report.to_string().contains("on another master"), "{report}");
}

#[tokio::test]
async fn successor_of_a_drained_master_is_checked() {
    let mut cluster = cluster().await;
    let number = cluster.add_master().await;
    let successor = &cluster.nodes()[number];
    acl::change(successor, "default", "-evalsha").await;
    let report = preflight_during_a_drain(&cluster, number, || ()).await;
    let address = successor.addr().to_string();
    let mut problems = report.findings.iter().filter(|it| it.severity == Severity::Problem);
    assert_eq!(report.worst(), Severity::Problem, "{report}");
    assert!(problems.all(|it| it.text.starts_with(&address)), "{report}");
}

#[tokio::test]
async fn first_report_stands_if_the_second_run_fails() {
    let cluster = cluster().await;
    let report = preflight_during_a_drain(&cluster, 0, || cluster.nodes()[0].kill()).await;
    assert!(report.about(Subject::Server).any(|it| it.severity == Severity::Problem), "{report}");
}

#[tokio::test]
async fn slots_without_a_master_are_a_warning() {
    let cluster = Cluster::start(1, 0).await;
    let (node, session) = (&cluster.nodes()[0], session(&cluster).await);
    run_command(node, &["CONFIG", "SET", "cluster-require-full-coverage", "no"]).await;
    run_command(node, &["CLUSTER", "DELSLOTSRANGE", "100", "199"]).await;
    let report = session.preflight().await.unwrap();
    assert_eq!(report.worst(), Severity::Warning, "{report}");
    assert!(report.to_string().contains("no master serves 100 of the slots"), "{report}");

    run_command(node, &["CLUSTER", "ADDSLOTSRANGE", "100", "199"]).await;
    let report = session.preflight().await.unwrap();
    assert_eq!(report.worst(), Severity::Good, "{report}");
}

#[tokio::test]
async fn memory_of_tokens_is_unknown_unless_the_sample_has_all_keys() {
    let cluster = Cluster::start(1, 0).await;
    let session = session(&cluster).await;
    let memory = async || {
        let findings = session.preflight().await.unwrap().findings;
        findings.into_iter().find(|it| it.subject == Subject::Memory).unwrap()
    };
    assert_eq!(memory().await.severity, Severity::Good);
    let fill = "for n = 1, 20000 do redis.call('SET', KEYS[1] .. n, 1) end";
    // With the marker of the grace, all keys are in one slot. So a sample is in the order of slots on any version.
    run_command(&cluster.nodes()[0], &["EVAL", fill, "1", "{0}"]).await;
    let finding = memory().await;
    assert!(finding.severity == Severity::Note && finding.text.contains("unknown"), "{finding:?}");
}
