//! Sentinels are gone for good but still count, so no majority forms. The session's primary still accepts writes.

use leasehold_mutex::Session;
use leasehold_simulation::{Network, Replicated};
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::time::sleep;

use super::{NEXT_LOOKUP, knowing};
use crate::network::{has_inbox, open, play, use_lock, within};

/// Three sentinels, and a session that has discovered them through a load balancer.
async fn balanced(network: &Network) -> (Replicated, Session) {
    let group = Replicated::start(network, 1, 3, 3);
    network.point("balancer", &group.sentinels()[0]);
    let (session, _) = open(knowing(&["balancer"])).await;
    sleep(15 * SECOND).await;
    (group, session)
}

/// The same, but only the first sentinel is left.
async fn last_sentinel(network: &Network) -> (Replicated, Session) {
    let (group, session) = balanced(network).await;
    group.sentinels()[1..].iter().for_each(|it| group.remove_sentinel(it));
    sleep(15 * SECOND).await;
    (group, session)
}

/// Points the load balancer at new sentinels, which watch another primary.
fn redirect(network: &Network, old: &Replicated, sentinels: u32) -> Replicated {
    let new = Replicated::start_with_prefix(network, "new-", 1, 2, sentinels);
    network.point("balancer", &new.sentinels()[0]);
    old.sentinels()[0].cut_process("test");
    new
}

async fn assert_stays(group: &Replicated, session: &Session) {
    for _ in 0..30 {
        sleep(SECOND).await;
        assert!(has_inbox(&group.primary()));
        use_lock(session).await.unwrap();
    }
    session.health().unwrap();
}

#[test]
fn session_follows_the_last_sentinel() {
    play(async |network| {
        let (group, _session) = last_sentinel(network).await;
        group.promote();
        group.inform(&group.sentinels()[0]);
        within(NEXT_LOOKUP, || has_inbox(&group.primary())).await;
    });
}

#[test]
fn replaced_sentinels_hold_up_no_failover() {
    play(async |network| {
        let (group, _session) = balanced(network).await;
        for sentinel in group.sentinels() {
            group.replace_sentinel(sentinel);
            sleep(15 * SECOND).await;
        }
        group.sentinels()[2].freeze(HOUR);
        sleep(15 * SECOND).await;
        group.promote();
        group.sentinels().iter().for_each(|it| group.inform(it));
        within(2 * NEXT_LOOKUP, || has_inbox(&group.primary())).await;
    });
}

#[test]
fn new_group_wins_once_the_old_one_stops() {
    play(async |network| {
        let (old, session) = balanced(network).await;
        let new = redirect(network, &old, 3);
        assert_stays(&old, &session).await;
        old.sentinels().iter().for_each(|it| old.remove_sentinel(it));
        within(NEXT_LOOKUP, || has_inbox(&new.primary())).await;

        // The old sentinels no longer count, so two of the new ones are a majority.
        sleep(MINUTE).await;
        new.promote();
        new.sentinels()[1..].iter().for_each(|it| new.inform(it));
        within(NEXT_LOOKUP, || has_inbox(&new.primary())).await;
    });
}

#[test]
fn new_sentinel_needs_most_of_its_group() {
    for (count, alive) in [(1, 1), (3, 1), (4, 2)] {
        play(async move |network| {
            let (old, session) = balanced(network).await;
            let new = redirect(network, &old, count);
            new.sentinels()[alive..].iter().for_each(|it| new.remove_sentinel(it));
            old.sentinels().iter().for_each(|it| old.remove_sentinel(it));
            assert_stays(&old, &session).await;
        });
    }
}

/// Two sentinels have restarted from a stale template, with new ids. The load balancer hides the third.
#[test]
fn balancer_with_stale_sentinels_moves_no_session() {
    play(async |network| {
        let (group, session) = last_sentinel(network).await;
        redirect(network, &group, 2);
        assert_stays(&group, &session).await;
    });
}

#[test]
fn sentinel_behind_the_balancer_keeps_its_say() {
    play(async |network| {
        let (group, session) = balanced(network).await;
        let [hidden, stale, gone] = group.sentinels() else { unreachable!("three sentinels") };
        group.remove_sentinel(gone);
        network.add_server("stale", 1);
        stale.cut_off_with("stale");
        network.point("balancer", stale);
        hidden.cut_process("test");
        assert_stays(&group, &session).await;
    });
}

/// The template may fix the sentinel's id. The session has never used the primary that it names.
#[test]
fn restart_from_a_stale_template_moves_no_session() {
    for keeps_id in [false, true] {
        play(async move |network| {
            let (group, session) = last_sentinel(network).await;
            network.add_server("stale", 1);
            if !keeps_id {
                group.replace_sentinel(&group.sentinels()[0]);
            }
            group.sentinels()[0].restart_from_template("stale");
            assert_stays(&group, &session).await;
        });
    }
}

#[test]
fn alternating_answers_send_no_session_back() {
    play(async |network| {
        let (group, session) = last_sentinel(network).await;
        let former = group.primary();
        group.promote();
        for _ in 0..3 {
            group.inform(&group.sentinels()[0]);
            sleep(NEXT_LOOKUP).await;
            group.sentinels()[0].cut_off_with("server-1");
            assert_stays(&group, &session).await;
        }
        group.primary().restart(HOUR);
        within(NEXT_LOOKUP, || has_inbox(&former)).await;
    });
}

#[test]
fn successor_has_to_answer_as_a_primary() {
    play(async |network| {
        let (group, session) = last_sentinel(network).await;
        network.add_server("frozen", 1).freeze(HOUR);
        for named in ["server-2", "nowhere", "frozen"] {
            group.sentinels()[0].cut_off_with(named);
            assert_stays(&group, &session).await;
        }
    });
}

#[test]
fn template_with_id_and_peers_moves_no_session() {
    play(async |network| {
        let (group, session) = last_sentinel(network).await;
        network.add_server("stale", 1);
        group.sentinels()[0].restart(SECOND);
        group.sentinels()[0].cut_off_with("stale");
        assert_stays(&group, &session).await;
    });
}
