//! The guide's readiness endpoint.

use axum::http::StatusCode;
use axum::{Router, extract::State, routing::get};
use leasehold::Session;
use leasehold_tests::markdown::assert_published;
use leasehold_tests::scene::{TIMEOUT, run_command};
use leasehold_tests::{Server, acl, eventually};

use crate::program::{head, send};

fn probes(session: Session) -> Router {
    Router::new().route("/ready", get(ready)).with_state(session)
}

async fn ready(State(session): State<Session>) -> (StatusCode, String) {
    match session.health() {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

#[test]
fn guide_shows_the_tested_code() {
    assert_published("leasehold/src/guide/health.md", "fn probes", include_str!("readiness.rs"));
}

#[tokio::test(flavor = "multi_thread")]
async fn probe_follows_an_outage_a_refused_login_and_a_drain() {
    let server = Server::start();
    acl::user(&server, "app", "").await;
    let session = Session::builder(acl::url(&server, "app")).unwrap().connect_lazy().unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(listener, probes(session.clone())).into_future());
    let until = async |status| {
        let has_status = async || head(&send(&address, "GET /ready", "a")).contains(status);
        eventually(3 * TIMEOUT, status, has_status).await;
    };
    until("200 ok").await;
    acl::change(&server, "app", "off").await;
    run_command(&server, &["CLIENT", "KILL", "USER", "app"]).await;
    until("503 service").await;
    acl::change(&server, "app", "on").await;
    until("200 ok").await;
    server.kill();
    until("503 service").await;
    server.restart();
    acl::user(&server, "app", "").await;
    until("200 ok").await;
    // On SIGTERM, a service drains its session. It has to leave the load balancer while its work still runs.
    let guard = leasehold::Mutex::new(&session, "work").unwrap().acquire().await.unwrap();
    let finish = async {
        until("503 service").await;
        guard.release().await.unwrap();
    };
    tokio::join!(session.drain(3 * TIMEOUT), finish).0.unwrap();
}
