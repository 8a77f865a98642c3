//! A subscription dies silently while every waiter gives up before its first check.

use std::time::Duration;

use futures_util::future::{join, join_all};
use leasehold_mutex::Session;
use leasehold_semaphore::Semaphore;
use leasehold_simulation::{ConnectionId, Server};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::time::{sleep, timeout};

use super::{builder, open, play};
use crate::client::count_recorded;

/// For ten seconds, pairs of requests share one permit. Returns when each pair began, and whether both were served promptly.
async fn traffic(session: &Session, max_wait: Duration) -> Vec<(Duration, bool)> {
    let pair = async |number: u32| {
        let limit = Semaphore::new(session, number.to_string(), 1).unwrap();
        let request = async || {
            let began = tokio::time::Instant::now();
            let permit = timeout(300 * MS, limit.acquire_within(max_wait)).await;
            sleep(10 * MS).await;
            matches!(permit, Ok(Ok(_))) && began.elapsed() < 100 * MS
        };
        sleep(50 * MS * number).await;
        (50 * MS * number, join(request(), request()).await == (true, true))
    };
    join_all((0..200).map(pair)).await
}

fn inbox(server: &Server) -> Option<ConnectionId> {
    server.connections().into_iter().find(|id| server.is_subscribed(*id))
}

#[test]
fn short_waits_replace_a_dead_subscription() {
    for kill in [Server::silence, Server::half_close] {
        for max_wait in [200 * MS, HOUR] {
            play(async move |network| {
                let server = network.add_server("server", 1);
                let (session, _) = open(builder()).await;
                server.connections().into_iter().for_each(|id| kill(&server, id, HOUR));
                let pairs = traffic(&session, max_wait).await;
                let (last_failure, _) = pairs.iter().rfind(|(_, is_served)| !is_served).unwrap();
                assert!(*last_failure < 4 * SECOND, "{last_failure:?}");
            });
        }
    }
}

#[test]
fn working_subscription_is_not_tested() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let (session, _) = open(builder()).await;
        server.start_recording();
        assert!(traffic(&session, 200 * MS).await.iter().all(|(_, is_served)| *is_served));
        sleep(2 * SECOND).await;
        assert_eq!(count_recorded(&server, "PUBLISH"), 0);
    });
}

/// Without a subscriber, the session's other waiters would lose their turns.
#[test]
fn stalled_server_costs_no_subscription() {
    play(async |network| {
        let server = network.add_server("server", 1);
        let (session, _) = open(builder()).await;
        let before = inbox(&server);
        let _guard = super::lock(&session).acquire().await.unwrap();
        super::lock(&session).acquire_within(200 * MS).await.unwrap_err();
        server.freeze(10 * SECOND);
        sleep(20 * SECOND).await;
        assert_eq!(inbox(&server), before);
    });
}
