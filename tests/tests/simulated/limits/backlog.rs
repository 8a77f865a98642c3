//! A backlog is no outage: while Redis answers the session, `fail_open` lets nothing through, and waits time out.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use leasehold_multi_lock::MultiLock;
use leasehold_mutex::Mutex;
use leasehold_runtime::engine::acquire_or_bypass_after;
use leasehold_simulation::ConnectionId;
use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use leasehold_tower::{AcquireError, LockOptions, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::client::{background_connection, lose_only_replica, play, spawn};

fn brief() -> LockOptions {
    LockOptions::default().lease(5 * SECOND).max_wait(200 * MS)
}

fn semaphore(client: &Client, options: LockOptions) -> Semaphore {
    Semaphore::with_options(client.session(), "a", 1, options).unwrap()
}

/// Acquires as `fail_open` does, and releases.
///
/// # Panics
/// If the request passes without a permit.
async fn request(semaphore: Semaphore) -> Result<(), AcquireError> {
    let permit = acquire_or_bypass_after(&semaphore.many(1).unwrap(), Duration::ZERO).await?;
    drop(permit.expect("no request passes without a permit"));
    Ok(())
}

/// Makes some requests, so that the session has all its connections and the server all scripts.
async fn warm_up(client: &Client, options: &LockOptions) {
    for _ in 0..2 {
        drop(client.run(semaphore(client, options.clone()).acquire()).await);
        client.run(semaphore(client, options.clone()).holders()).await.unwrap();
        sleep(SECOND).await;
    }
}

/// From now on, only these connections of a client deliver anything, and its inbox.
fn hold_up_all_but(rig: &Rig, client: &Client, spared: Vec<ConnectionId>) -> JoinHandle<()> {
    let (server, name) = (rig.simulation().1.clone(), client.process().name().to_owned());
    let hold_up = move || {
        for id in server.connections() {
            let is_spared = spared.contains(&id) || server.is_subscribed(id);
            if !is_spared && server.process_of(id).as_ref() == Some(&name) {
                server.silence(id, 10 * MS);
            }
        }
    };
    hold_up();
    tokio::spawn(async move {
        loop {
            sleep(MS).await;
            hold_up();
        }
    })
}

async fn recover(task: JoinHandle<()>) {
    task.abort();
    sleep(MINUTE).await;
}

#[track_caller]
fn assert_timed_out<T>(result: Result<T, AcquireError>) {
    let error = result.map(drop).unwrap_err();
    assert!(matches!(error, AcquireError::TimedOut { .. }), "{error}");
}

#[track_caller]
fn assert_failed<T>(result: Result<T, AcquireError>) {
    let error = result.map(drop).unwrap_err();
    assert!(matches!(error, AcquireError::Backend { .. }), "{error}");
}

/// Each request has a semaphore of its own, so Redis has work for several waits.
#[test]
fn burst_lets_no_request_pass() {
    play(Kind::AllPermits, async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        warm_up(&client, &brief()).await;
        server.set_cost(MS / 20);
        let of =
            |number| Semaphore::with_options(client.session(), format!("{number}"), 1, brief());
        let burst = (0..8000).map(|number| spawn(&client, request(of(number).unwrap())));
        let results = join_all(burst).await.into_iter().map(Result::unwrap);
        let failed: Vec<_> = results.filter(Result::is_err).collect();
        assert!(failed.len() > 1000, "only {} have met the backlog", failed.len());
        failed.into_iter().for_each(assert_timed_out);
        sleep(2 * MINUTE).await;
    });
}

#[test]
fn only_waiting_acquires_time_out_behind_a_backlog() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let mutex = |name| Mutex::with_options(client.session(), name, brief()).unwrap();
        // Its renewals show that Redis answers.
        let renewed = client.lock_with("renewed", brief().lease(150 * MS)).acquire().await;
        let backlog = hold_up_all_but(rig, &client, vec![background_connection(rig, &client)]);
        assert_timed_out(client.run(mutex("a").acquire()).await);
        assert_timed_out(
            client.run(MultiLock::all(["b", "c"].map(mutex)).acquire_within(200 * MS)).await,
        );
        assert_failed(client.run(mutex("d").try_acquire()).await);
        assert_failed(client.run(mutex("e").acquire_within(Duration::ZERO)).await);
        assert_failed(client.run(semaphore(&client, brief()).many(1).unwrap().enqueue()).await);
        recover(backlog).await;
        renewed.release().await;
    });
}

/// Nothing but the probe shows that Redis answers.
#[test]
fn unanswered_acquire_lets_no_request_pass() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let backlog = hold_up_all_but(rig, &client, vec![background_connection(rig, &client)]);
        for _ in 0..30 {
            assert_timed_out(client.run(request(semaphore(&client, brief()))).await);
        }
        let trying = semaphore(&client, brief().max_wait(Duration::ZERO));
        assert_failed(client.run(request(trying)).await);
        recover(backlog).await;
    });
}

#[test]
fn refused_connection_lets_no_request_pass() {
    play(Kind::AllPermits, async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        warm_up(&client, &brief()).await;
        let spared = background_connection(rig, &client);
        let others = rig.connections(&client).into_iter();
        others
            .filter(|id| *id != spared && !server.is_subscribed(*id))
            .for_each(|id| server.cut(id));
        server.refuse_connections(SECOND);
        assert_failed(client.run(request(semaphore(&client, brief()))).await);
        sleep(MINUTE).await;
    });
}

/// Each connection in turn is the only one that delivers nothing: those of the acquire, of the gate and of `WAIT`.
#[test]
fn no_step_of_an_acquire_lets_a_request_pass() {
    play(Kind::AllPermits, async |rig| {
        let gated = rig.client_with(|builder| builder.quarantine(1, 5 * SECOND)).await;
        sleep(MINUTE).await;
        let replicated = brief().wait_replicas(1, 50 * MS);
        for (client, options) in [(gated, brief()), (rig.client().await, replicated)] {
            warm_up(&client, &options).await;
            let (mut timed_out, all) = (0, rig.connections(&client));
            for slow in all.iter().copied() {
                let spared = rig.connections(&client).into_iter().filter(|id| *id != slow);
                let backlog = hold_up_all_but(rig, &client, spared.collect());
                match client.run(request(semaphore(&client, options.clone()))).await {
                    Ok(()) | Err(AcquireError::NotReplicated { .. }) => {}
                    Err(AcquireError::TimedOut { .. }) => timed_out += 1,
                    Err(error) => panic!("{error}"),
                }
                recover(backlog).await;
                warm_up(&client, &options).await;
            }
            assert_eq!(timed_out, 2, "the acquire, and the step after it");
        }
        rig.simulation().1.run(&["DEL", "lh1:quarantine"]); // The marker outlasts its sessions.
    });
}

/// A fixed lease that is handed over has to be lengthened.
#[test]
fn unanswered_lengthening_lets_no_request_pass() {
    play(Kind::AllPermits, async |rig| {
        let (client, holder) = (rig.client().await, rig.client().await);
        let permit = holder.run(semaphore(&holder, brief()).acquire()).await.unwrap();
        let queued = spawn(&client, request(semaphore(&client, brief().fixed(20 * SECOND))));
        sleep(50 * MS).await;
        let backlog = hold_up_all_but(rig, &client, vec![background_connection(rig, &client)]);
        holder.run(permit.release()).await.unwrap();
        let error = queued.await.unwrap().unwrap_err();
        assert!(matches!(error, AcquireError::TimedOut { position: None, .. }), "{error}");
        recover(backlog).await;
    });
}

#[test]
fn probe_behind_a_backlog_finds_no_outage() {
    play(Kind::AllPermits, async |rig| {
        let (client, holder) = (rig.client().await, rig.client().await);
        let permit = holder.run(semaphore(&holder, brief()).acquire()).await.unwrap();
        let queued = spawn(&client, request(semaphore(&client, brief().wait_forever())));
        sleep(SECOND).await;
        let mut spared = rig.connections(&client);
        spared.retain(|id| *id != background_connection(rig, &client));
        let (backlog, start) = (hold_up_all_but(rig, &client, spared), Instant::now());
        while start.elapsed() < 20 * SECOND {
            sleep(1500 * MS).await; // Long enough for a probe to begin.
            client.run(semaphore(&client, brief()).holders()).await.unwrap();
        }
        backlog.abort();
        holder.run(permit.release()).await.unwrap();
        queued.await.unwrap().unwrap();
        sleep(MINUTE).await;
    });
}

/// The process stops before its call has left, and has no time for a round trip when it goes on.
#[test]
fn stopped_process_finds_no_outage() {
    play(Kind::AllPermits, async |rig| {
        let (client, server) = (rig.client().await, rig.simulation().1);
        for stop in [195, 200, 300, 1000, 5000] {
            warm_up(&client, &brief()).await;
            rig.connections(&client).into_iter().for_each(|id| server.delay(id, 5 * MS));
            let mut requesting = pin!(client.run(request(semaphore(&client, brief()))));
            assert!(requesting.as_mut().now_or_never().is_none());
            client.process().freeze();
            sleep(stop * MS).await;
            client.process().thaw();
            let result = requesting.await;
            if (300..=1000).contains(&stop) {
                assert_timed_out(result);
            }
            sleep(MINUTE).await;
        }
    });
}

/// All threads, also the session's, run for only a moment at a time. So every call times out, and every probe.
#[test]
fn starved_process_finds_no_outage() {
    play(Kind::AllPermits, async |rig| {
        let (client, holder) = (rig.client().await, rig.client().await);
        let permit = holder.run(semaphore(&holder, brief()).acquire()).await.unwrap();
        let mut requests =
            vec![spawn(&client, request(semaphore(&client, brief().wait_forever())))];
        sleep(SECOND).await;
        // No reply arrives in those moments, which add up to less than a slow round trip.
        rig.silence(&client, 25 * SECOND);
        for _ in 0..10 {
            requests.push(spawn(&client, request(semaphore(&client, brief()))));
            sleep(2 * MS).await;
            client.process().freeze();
            sleep(2500 * MS).await;
            client.process().thaw();
        }
        sleep(SECOND).await;
        holder.run(permit.release()).await.unwrap();
        join_all(requests).await.into_iter().for_each(|ended| drop(ended.unwrap()));
        sleep(2 * MINUTE).await;
    });
}

/// A throttled waiter gives up without a call, so the `WAIT` is all that Redis owes.
#[test]
fn wait_for_replicas_is_no_outage_for_a_throttled_waiter() {
    play(Kind::AllPermits, async |rig| {
        for error in errors_beside_a_wait_for_replicas(rig, async {}).await {
            assert!(matches!(error, AcquireError::TimedOut { .. }), "{error}");
        }
    });
}

#[test]
fn refusal_before_a_wait_for_replicas_ends_the_silence_for_a_throttled_waiter() {
    play(Kind::AllPermits, async |rig| {
        let server = rig.simulation().1;
        // The renewal follows the grant on a new connection.
        let refuse_the_renewal = async {
            server.set_cost(2 * MS);
            while !server.snapshot().iter().any(|(key, _)| key.0.ends_with(b"{b}")) {
                sleep(MS).await;
            }
            server.answer_scripts(Some("-NOREPLICAS Not enough good replicas to write."));
            sleep(30 * MS).await;
            server.answer_scripts(None);
        };
        let start = Instant::now();
        for error in errors_beside_a_wait_for_replicas(rig, refuse_the_renewal).await {
            let has_timed_out = matches!(error, AcquireError::TimedOut { .. });
            assert!(has_timed_out || error.to_string().contains("NOREPLICAS"), "{error}");
        }
        assert!(start.elapsed() >= 2 * SECOND, "a refused renewal is repeated, with its WAIT");
    });
}

/// The errors of throttled waiters. `fault` starts together with an acquire that will wait in vain for a replica.
async fn errors_beside_a_wait_for_replicas(
    rig: &Rig,
    fault: impl Future<Output = ()>,
) -> Vec<AcquireError> {
    lose_only_replica(rig);
    let client = rig.client().await;
    let limit = semaphore(&client, brief());
    let _held = client.run(limit.acquire()).await.unwrap();
    client.run(join_all((0..16).map(|_| limit.acquire_within(10 * MS)))).await;
    let waiting = (0..16).map(|_| spawn(&client, limit.acquire_within(100 * MS)));
    let waiting = Vec::from_iter(waiting);
    sleep(10 * MS).await;
    let options = brief().wait_replicas(1, SECOND);
    let other = Semaphore::with_options(client.session(), "b", 1, options).unwrap();
    let other = spawn(&client, other.acquire());
    fault.await;
    other.await.unwrap().unwrap_err();
    join_all(waiting).await.into_iter().map(|ended| ended.unwrap().unwrap_err()).collect()
}
