//! Sentinels that disagree. The former primary still accepts writes.

mod departed;

use std::time::Duration;

use leasehold_mutex::{Session, SessionBuilder};
use leasehold_simulation::{Replicated, Server};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::{Instant, sleep};

use super::{has_inbox, lock, open, play, use_lock, within};

/// One periodic lookup, and the opening of an inbox.
const NEXT_LOOKUP: Duration = Duration::from_millis(1050);

fn knowing(hosts: &[&str]) -> SessionBuilder {
    Session::sentinel_builder(hosts.iter().map(|it| format!("redis://{it}/")), "primary").unwrap()
}

/// Fails over without the first sentinel and the primary, and returns that primary.
fn split(group: &Replicated) -> Server {
    let former = group.primary();
    group.sentinels()[0].cut_off_with("server-1");
    group.promote();
    group.gather();
    group.sentinels()[1..].iter().for_each(|sentinel| group.inform(sentinel));
    former
}

#[test]
fn old_and_new_sessions_follow_the_majority() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (old, _) = open(group.session(0)).await;
        let former = split(&group);
        within(NEXT_LOOKUP, || !has_inbox(&former)).await;
        let _guard = lock(&old).acquire().await.unwrap();
        for first in 0..3 {
            group.sentinels()[1..].iter().for_each(|sentinel| sentinel.freeze(500 * MS));
            let (new, _) = open(group.session(first)).await;
            assert!(lock(&new).try_acquire().await.unwrap().is_none(), "a second holder");
        }
    });
}

#[test]
fn quarantine_ends_at_the_new_primary() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (session, _) = open(group.session(0).quarantine(3, 3 * SECOND)).await;
        split(&group);
        sleep(6 * SECOND).await;
        use_lock(&session).await.unwrap();
    });
}

#[test]
fn minority_moves_a_session_only_if_its_primary_fails() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let former = split(&group);
        let (session, _) = open(group.session(0)).await;
        group.sentinels()[1..].iter().for_each(|sentinel| sentinel.freeze(HOUR));
        sleep(MINUTE).await;
        use_lock(&session).await.unwrap();
        assert_eq!(former.accepted(), 0);
        group.primary().restart(HOUR);
        within(NEXT_LOOKUP, || has_inbox(&former)).await;
    });
}

#[test]
fn stall_of_the_new_primary_sends_no_session_back() {
    for (silent_sentinels, stall) in [(1, 4 * SECOND), (2, 1900 * MS)] {
        play(async move |network| {
            let group = Replicated::start(network, 1, 3, 3);
            let former = split(&group);
            let (session, _) = open(group.session(0)).await;
            group.sentinels()[1..=silent_sentinels].iter().for_each(|it| it.freeze(HOUR));
            for _ in 0..5 {
                sleep(5 * SECOND).await;
                group.primary().freeze(stall);
                use_lock(&session).await.unwrap();
            }
            assert_eq!(former.accepted(), 0);
            group.primary().freeze(HOUR);
            within(25 * SECOND, || has_inbox(&former)).await;
        });
    }
}

#[test]
fn majority_counts_even_if_its_primary_is_down() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (session, _) = open(group.session(0)).await;
        let former = split(&group);
        group.primary().restart(HOUR);
        within(NEXT_LOOKUP, || !has_inbox(&former)).await;
        use_lock(&session).await.unwrap_err();
        session.health().unwrap_err();
        group.session(0).connect().await.unwrap_err();
    });
}

#[test]
fn errors_say_whether_the_sentinels_disagree() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let (session, _) = open(group.session(0)).await;
        split(&group);
        group.primary().restart(HOUR);
        for disagree in [true, false] {
            sleep(2 * NEXT_LOOKUP).await;
            group.sentinels()[0].freeze(100 * MS); // Its vote comes after the majority.
            for error in [
                group.session(0).connect().await.unwrap_err().to_string(),
                use_lock(&session).await.unwrap_err().to_string(),
                lock(&session).try_acquire().await.unwrap_err().to_string(),
                session.health().unwrap_err().to_string(),
            ] {
                let hints = error.matches("the sentinels disagree").count();
                assert_eq!(hints, usize::from(disagree), "{error}");
            }
            group.inform(&group.sentinels()[0]);
        }
    });
}

#[test]
fn peers_that_are_reported_as_down_vote() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        split(&group);
        let _session = open(knowing(&["sentinel-1"])).await;
        within(NEXT_LOOKUP, || has_inbox(&group.primary())).await;
    });
}

#[test]
fn sentinel_with_three_names_has_one_vote() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        let names = ["a", "b", "c"];
        names.iter().for_each(|name| network.point(name, &group.sentinels()[0]));
        let _session = open(knowing(&names)).await;
        sleep(MINUTE).await;
        split(&group);
        within(NEXT_LOOKUP, || has_inbox(&group.primary())).await;
    });
}

#[test]
fn silent_sentinel_delays_nothing() {
    for (count, silent) in [(3, 0), (3, 2), (2, 1)] {
        play(async move |network| {
            let group = Replicated::start(network, 1, 3, count);
            group.sentinels()[silent].freeze(HOUR);
            let began = Instant::now();
            let _session = open(group.session(0)).await;
            assert!(began.elapsed() < 50 * MS, "{:?}", began.elapsed());
            sleep(5 * SECOND).await;
            group.switch_over();
            within(200 * MS, || has_inbox(&group.primary())).await;
        });
    }
}

/// The sentinels announce addresses of a private network.
#[test]
fn unreachable_peers_do_not_hold_up_a_planned_failover() {
    play(async |network| {
        let group = Replicated::start(network, 1, 3, 3);
        network.vacate("sentinel-2");
        network.vacate("sentinel-3");
        let _session = open(knowing(&["sentinel-1"])).await;
        sleep(MINUTE).await;
        group.promote();
        group.inform(&group.sentinels()[0]);
        within(NEXT_LOOKUP, || has_inbox(&group.primary())).await;
    });
}
