//! A session that starts before it can find its masters.

use std::time::Duration;

use futures_util::FutureExt;
use leasehold::{BackendErrorKind, Event, LockOptions, Semaphore, Session, SessionBuilder};
use leasehold_runtime::engine::acquire_or_bypass_after;
use leasehold_tests::scene::{EventLog, TIMEOUT, run_command};
use leasehold_tests::topology::{Cluster, Sentinels};
use leasehold_tests::units::{MS, SECOND};
use leasehold_tests::{ClosedPort, FaultProxy, Server, eventually};
use tokio::time::sleep;

/// The session knows two servers that could name the master. One is down for good. The other one is silent at first,
/// and then refuses the session's user.
async fn assert_outlasts_outage_and_refusal(
    source: &Server,
    build: impl FnOnce([String; 2]) -> SessionBuilder,
) {
    let (closed, proxy, events) =
        (ClosedPort::reserve(), FaultProxy::to(source), EventLog::default());
    proxy.black_hole(true);
    let urls = [proxy.addr(), closed.addr()].map(|address| format!("redis://app:hush@{address}/"));
    let session = events.record(build(urls)).connect_lazy().unwrap();
    let options = LockOptions::default().max_wait(SECOND);
    let permit = Semaphore::with_options(&session, "a", 1, options).unwrap().many(1).unwrap();
    assert!(acquire_or_bypass_after(&permit, Duration::ZERO).await.unwrap().is_none());

    let fails_at_once = async || permit.try_acquire().now_or_never().is_some_and(|it| it.is_err());
    eventually(TIMEOUT, "tries fail at once", fails_at_once).await;

    proxy.black_hole(false);
    let is_refusal =
        |it: &Event| matches!(it, Event::NotConnected { kind: BackendErrorKind::Auth, .. });
    eventually(TIMEOUT, "it is refused", async || events.count(is_refusal) > 0).await;
    for _ in 0..15 {
        let error = acquire_or_bypass_after(&permit, Duration::ZERO).await.unwrap_err().to_string();
        assert!(error.contains("WRONGPASS"), "{error}");
        sleep(100 * MS).await;
    }

    run_command(source, &["ACL", "SETUSER", "app", "on", ">hush", "~*", "&*", "+@all"]).await;
    eventually(TIMEOUT, "it connects", async || events.all().contains(&Event::Connected)).await;
    permit.acquire_within(TIMEOUT).await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn cluster_is_found_after_the_start() {
    let cluster = Cluster::start(1, 0).await;
    let build = |urls| Session::cluster_builder(urls).unwrap();
    assert_outlasts_outage_and_refusal(&cluster.nodes()[0], build).await;
}

#[tokio::test]
async fn master_is_found_after_the_start() {
    let all = Sentinels::start().await;
    let build = |urls| Session::sentinel_builder(urls, all.service()).unwrap();
    assert_outlasts_outage_and_refusal(&all.sentinels()[0], build).await;
}
