//! Helpers for tests that use only one kind of lock.

use std::time::Duration;

use futures_util::FutureExt;
use leasehold_simulation::{ConnectionId, Loss, Process, Server};
use leasehold_tests::scenarios::{Client, Kind, Rig, simulated};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// The longest time from a release until the next holder has the lock. If the message were lost, it would take up to a
/// second.
pub(crate) const HAND_OVER: Duration = Duration::from_millis(10);

/// Runs a scenario in simulated time. Afterwards, no hold and no queue of this kind of lock may be left.
///
/// The scenario runs in its own process, so it can kill or disconnect clients.
pub(crate) fn play(kind: Kind, scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static) {
    simulated(&[kind], async move |rig: &Rig| {
        let test = Process::new("test", rig.simulation().0);
        test.run(scenario(rig)).await;
    });
}

/// Checks that something happened at the time `at`, this long after `start`.
pub(crate) fn assert_after(start: Instant, at: Instant, expected: Duration) {
    let took = at - start;
    assert!(took + MS >= expected && took <= expected + HAND_OVER, "{took:?}, not {expected:?}");
}

/// Ends a server's recording, and counts how often a word was sent as a command or an argument.
pub(crate) fn count_recorded(server: &Server, word: &str) -> u64 {
    let recording = server.take_recording();
    String::from_utf8_lossy(&recording).split("\r\n").filter(|it| *it == word).count() as u64
}

/// Spawns a task in a client's process.
pub(crate) fn spawn<T: Send + 'static>(
    client: &Client,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let client = client.clone();
    // Boxed, so that tokio's task is compiled once for each output, and not for each caller.
    tokio::spawn(futures_util::FutureExt::boxed(async move { client.run(task).await }))
}

/// Delays all messages to a client until `span` is over.
pub(crate) fn silence_inbox(rig: &Rig, client: &Client, span: Duration) {
    let (_, server) = rig.simulation();
    let connections = rig.connections(client).into_iter();
    connections.filter(|id| server.is_subscribed(*id)).for_each(|id| server.silence(id, span));
}

/// From now on, the client can only poll.
pub(crate) async fn stop_listening(rig: &Rig, client: &Client) {
    rig.simulation().1.forbid(Some("subscribe"));
    rig.cut(client);
    sleep(SECOND).await;
}

/// Makes a call that reaches the server twice. The reply to the first copy is lost. The second copy arrives after
/// `meanwhile`, which may take up to half a second.
pub(crate) async fn call_twice<T>(
    rig: &Rig,
    client: &Client,
    call: impl Future<Output = T>,
    meanwhile: impl Future<Output = ()>,
) -> T {
    rig.lose_reply(client, Loss::Break);
    rig.simulation().1.refuse_connections(SECOND);
    let meanwhile = async {
        sleep(SECOND / 2).await;
        meanwhile.await;
    };
    tokio::join!(client.run(call), meanwhile).0
}

/// Lets time pass while no task runs, as a step of work does that blocks its thread.
pub(crate) fn block_for(span: Duration) {
    let start = Instant::now();
    // The first poll moves the clock. After that, the future only yields.
    assert!(tokio::time::advance(span).now_or_never().is_none());
    assert_eq!(start.elapsed(), span);
}

/// Suspends the machine of all clients. Its timers stand still, while the server's clock goes on.
pub(crate) fn suspend(rig: &Rig, span: Duration) {
    let (_, server) = rig.simulation();
    server.set_time(server.time() + span);
    leasehold_runtime::simulation::suspend(span);
}

/// Lets days pass for holds with a lease of a day. Sleeping through them would take much longer, because sessions wake
/// up every second.
pub(crate) async fn skip_days(rig: &Rig, days: u32) {
    for _ in 0..days * 3 {
        suspend(rig, 8 * HOUR);
        sleep(2 * SECOND).await;
    }
}

/// The connection over which a new client renews, checks and cleans up. It is the first that it has opened apart from
/// its inbox.
pub(crate) fn background_connection(rig: &Rig, client: &Client) -> ConnectionId {
    let mut connections = rig.connections(client).into_iter();
    connections.find(|id| !rig.simulation().1.is_subscribed(*id)).unwrap()
}

/// Holds back the next check of a new client's waiters. It arrives when the server is healed.
pub(crate) async fn stall_next_check(rig: &Rig, client: &Client) {
    let checks = || client.session().statistics().checks;
    let next_check = async || {
        let before = checks();
        while checks() == before {
            sleep(MS).await;
        }
    };
    next_check().await; // This one sends its script to the server.
    sleep(20 * MS).await;
    rig.simulation().1.silence(background_connection(rig, client), HOUR);
    next_check().await;
}

/// Makes `WAIT` block until its timeout. A server that has never had a replica answers it at once.
pub(crate) fn lose_only_replica(rig: &Rig) {
    let (network, server) = rig.simulation();
    let replica = network.add_server("replica", 0);
    replica.follow(server);
    server.lose_replica(&replica);
}
