//! The marker of a quarantine of one hour, for one server. It was written after a restart, shortly before the dump.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold::{AcquireError, Mutex, Session};
use leasehold_tests::eventually;
use leasehold_tests::units::{HOUR, MINUTE};

use crate::dump::Dump;
use crate::inventory::checks;
use crate::restored::{PATIENCE, Restored, minutes};

const MARKER: &str = "quarantine";

checks! {
    quarantine_goes_on_at_the_same_server: "d29e679".., [MARKER];
    restart_continues_the_series_of_markers: "d29e679".., [MARKER];
    numbers_of_the_marker_are_binding: "d29e679".., [MARKER];
}

/// A version that did not recognise the marker would write a new one, and so begin another hour.
async fn quarantine_goes_on_at_the_same_server(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let marker = move_marker_to_this_server(dump, &restored);
    let since = Duration::from_micros(marker["since"].parse().expect("a time"));
    restored.server.advance(since + 40 * MINUTE - dump.time());
    let session = connect(&restored).await;
    assert_eq!(minutes_left(&session, "early").await, 20);
    restored.server.advance(20 * MINUTE);
    let has_ended = async || minutes_left(&session, "late").await == 0;
    eventually(PATIENCE, "the quarantine ends", has_ended).await;
    assert_eq!(restored.hash(MARKER), marker);
}

/// To the marker, the server of the test looks like one that has restarted from a snapshot.
async fn restart_continues_the_series_of_markers(dump: &Dump) {
    let restored = Restored::from(dump).await;
    restored.server.advance(70 * MINUTE);
    assert_eq!(minutes_left(&connect(&restored).await, "new").await, 60);
    let (old, new) = (dump.pairs(MARKER), restored.hash(MARKER));
    assert_eq!(new["cause"], "restart");
    if dump.is_since("cd3ea2e") {
        assert_eq!(old["cause"], "restart");
        assert!(old["first"] < old["since"]);
        assert_eq!(new["first"], old["first"]);
    } else {
        assert!(!old.contains_key("cause") && !old.contains_key("first"));
        assert_eq!(new["first"], old["since"]);
    }
}

async fn numbers_of_the_marker_are_binding(dump: &Dump) {
    let restored = Restored::from(dump).await;
    let refusal =
        restored.builder().quarantine(1, 2 * HOUR).connect().await.expect_err("another lease");
    assert!(refusal.to_string().contains("declared 1 servers and a lease of 3600s"), "{refusal}");
}

/// No server can get the ids of the one that was dumped, so this replaces them in the marker's history.
fn move_marker_to_this_server(dump: &Dump, restored: &Restored) -> BTreeMap<String, String> {
    let mut history = dump.pairs(MARKER)["history"].clone();
    let mut client = leasehold::redis::Client::open(restored.server.url()).expect("a URL");
    let info: leasehold::redis::InfoDict =
        leasehold::redis::cmd("INFO").query(&mut client).expect("INFO");
    for field in ["run_id", "master_replid"] {
        history = history.replace(dump.info(field), &info.get::<String>(field).expect(field));
    }
    restored.query::<()>("HSET", MARKER, &["history", &history]);
    restored.hash(MARKER)
}

async fn connect(restored: &Restored) -> Session {
    restored.builder().quarantine(1, HOUR).connect().await.expect("the same numbers")
}

/// Only an acquire reports a quarantine. A refused hold is released in the background, so it may still be in the way.
async fn minutes_left(session: &Session, name: &str) -> u128 {
    loop {
        match Mutex::new(session, name).expect("a name").try_acquire().await {
            Err(AcquireError::Quarantined { retry_after, .. }) => return minutes(retry_after),
            Err(error) => panic!("{error}"),
            Ok(Some(_)) => return 0,
            Ok(None) => tokio::task::yield_now().await,
        }
    }
}
