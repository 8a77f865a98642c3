//! Scenarios that put a load on what services do differently.

use futures_util::future::join_all;
use leasehold::{Event, LockOptions, MultiLock, Semaphore, Severity, Subject};
use leasehold_multi_lock::{AcquireError, QuorumLock, QuorumOptions};
use leasehold_tests::scenarios::{Kind, Rig};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::verbs::{Everything, Refusals};
use tokio::time::sleep;

/// If each hand-over waited for a regular check, the last tasks would time out.
pub(crate) async fn busy_lock_serves_every_client(rig: &Rig) {
    let locks = [rig.lock().await, rig.lock().await, rig.lock().await];
    let tasks = locks.iter().cycle().take(12).map(async |lock| {
        for _ in 0..4 {
            let hold = lock.acquire().await;
            sleep(5 * MS).await;
            hold.release().await;
        }
    });
    join_all(tasks).await;
}

/// The acquires are made at the same time and so are the renewals, so they would travel together.
pub(crate) async fn holds_of_many_names_are_renewed(rig: &Rig) {
    let (client, other) = (rig.client().await, rig.client().await);
    let names: Vec<_> = (0..20).map(|number| format!("lock {number}")).collect();
    let options = LockOptions::default().lease(6 * SECOND);
    let acquire = async |name: &String| client.lock_with(name, options.clone()).acquire().await;
    let holds = join_all(names.iter().map(acquire)).await;
    sleep(7 * SECOND).await;
    for (name, hold) in names.iter().zip(&holds) {
        assert!(
            hold.is_held() && other.lock_with(name, options.clone()).is_locked().await,
            "{name}"
        );
    }
    join_all(holds.into_iter().map(|hold| hold.release())).await;
    // Some services hide whether they evict.
    let is_expected = |it: &Event| matches!(it, Event::Polling { .. } | Event::Unchecked { .. });
    assert_eq!(client.reported(|event| !is_expected(event)), 0);
}

/// Latches and multi-locks have no other scenarios that run on a real server.
pub(crate) async fn every_primitive_works(rig: &Rig) {
    let (client, other) = (rig.client().await, rig.client().await);
    let session = client.session();
    assert_eq!(Everything::acquire(session).await.use_all().await, Refusals::new());
    let names = ["a", "b", "c"];
    let members = names.map(|name| Kind::Mutex.lock(session, name, LockOptions::default()));
    let guard = MultiLock::all(members).acquire_within(5 * SECOND).await.unwrap();
    for name in names {
        assert!(other.lock_with(name, LockOptions::default()).is_locked().await, "{name}");
    }
    guard.release().await.unwrap();
    rig.lose_data().await; // the armed latch, and the limits
}

/// A try takes the general path once somebody waits. An operator's limit differs from that of the process.
pub(crate) async fn fast_paths_of_a_limit_answer_as_usual(rig: &Rig) {
    let connect = async |max_waiters| {
        let options = LockOptions::default().max_waiters(max_waiters);
        Semaphore::with_options(rig.client().await.session(), "limit", 2, options).unwrap()
    };
    let (impatient, patient, late) = (connect(0).await, connect(1).await, connect(1).await);
    let is_refused = async |limit: &Semaphore| {
        limit.try_acquire().await.unwrap().is_none()
            && matches!(limit.acquire().await, Err(AcquireError::Saturated { .. }))
    };
    patient.set_limit(1).await.unwrap();
    let permit = impatient.acquire().await.unwrap();
    assert!(is_refused(&impatient).await);
    let refuse_and_release = async {
        let waits = async || late.queue().await.unwrap().length == 1;
        leasehold_tests::eventually(5 * SECOND, "it waits", waits).await;
        assert!(is_refused(&impatient).await && is_refused(&late).await);
        permit.release().await.unwrap();
    };
    tokio::join!(patient.acquire(), refuse_and_release).0.unwrap().release().await.unwrap();
    rig.lose_data().await; // the limit
}

pub(crate) async fn job_queue_works(rig: &Rig) {
    let client = rig.client().await;
    leasehold_tests::job_queue::fill_and_empty(client.session()).await;
    client.session().drain(10 * SECOND).await.unwrap();
    rig.lose_data().await; // the ids
}

/// A quorum lock has to find out that it has the same server three times, whatever the server lacks.
pub(crate) async fn quorum_lock_recognises_its_server(rig: &Rig) {
    let clients = [rig.client().await, rig.client().await, rig.client().await];
    let sessions = clients.map(|client| client.session().clone());
    let options = QuorumOptions::default().node_timeout(3 * SECOND);
    let refused = QuorumLock::with_options(&sessions, "a", options).unwrap().acquire().await;
    assert!(matches!(refused, Err(AcquireError::Config(_))), "{refused:?}");
}

pub(crate) async fn server_is_described_truthfully(rig: &Rig) {
    let client = rig.client().await;
    let polls = client.reported(|event| matches!(event, Event::Polling { .. }));
    assert_eq!(polls, usize::from(!rig.has_messages()));
    let found = client.session().preflight().await.unwrap();
    assert_eq!(found.worst(), Severity::Note, "{found}");
    let [messages] = found.about(Subject::Messages).collect::<Vec<_>>()[..] else {
        panic!("{found}")
    };
    assert_eq!(messages.severity == Severity::Good, rig.has_messages(), "{found}");
    assert_eq!(messages.text.contains("waiters poll"), !rig.has_messages(), "{found}");
    rig.lose_data().await; // a limit, at a shard that the preflight's DEL does not reach
}

pub(crate) async fn holder_keeps_its_lock_through_a_restart(rig: &Rig) {
    let (lock, rival) = (rig.lock().await, rig.lock().await);
    let hold = lock.acquire().await;
    rig.stop();
    rig.start_again();
    assert!(rival.acquire_within(4 * SECOND).await.is_err());
    hold.release().await;
    rival.acquire().await.release().await;
}
