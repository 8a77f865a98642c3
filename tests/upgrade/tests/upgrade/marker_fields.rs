//! The optional fields `cause` and `first` of a quarantine's marker.

use std::collections::BTreeMap;

use crate::fleet::{Client, Fleet, both_ways};
use crate::quarantine::with_quarantine;

/// Lets a client open a session with a quarantine, and returns the marker. The client ends, so that it cannot write the
/// next one.
async fn marker_after(fleet: &Fleet, client: Client) -> BTreeMap<String, String> {
    drop(with_quarantine(fleet, client).await);
    let mut connection = fleet.server.connection().await;
    redis::cmd("HGETALL")
        .arg("app:lh1:quarantine")
        .query_async(&mut connection)
        .await
        .expect("a hash")
}

/// Only the field `first` of the second marker shows the writer of the third when the series began.
#[tokio::test]
async fn versions_continue_a_series_of_markers() {
    both_ways(async |fleet| {
        let first = marker_after(fleet, fleet.a("permit").await).await;
        assert_eq!(first["cause"], "");
        assert_eq!(first["first"], first["since"]);
        fleet.restart_from_snapshot().await;
        let second = marker_after(fleet, fleet.b("permit").await).await;
        fleet.restart_from_snapshot().await;
        let third = marker_after(fleet, fleet.a("permit").await).await;
        assert_ne!(third["since"], second["since"]);
        for marker in [&second, &third] {
            assert_eq!(marker["cause"], "restart");
            assert_eq!(marker["first"], first["since"]);
        }
        assert_eq!(marker_after(fleet, fleet.b("permit").await).await, third);
    })
    .await;
}
