//! The guide's remedy for uploads to axum over HTTP/2. tonic's client only serves as a client for that protocol.

use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use leasehold::{LockOptions, PermitLayer};

use super::*;

include!("read_body.rs");

/// Without the remedy, the holder of the permit gets no body until the waiting requests give up.
#[tokio::test]
async fn axum_serves_a_backlog_of_uploads_on_one_connection() {
    let page = include_str!("../../../../crates/leasehold/src/guide/limits.md");
    assert_eq!(code_block(page, "read_bodies_first"), include_str!("read_body.rs"));

    let redis = Server::start();
    let options = LockOptions::default().max_wait(TIMEOUT);
    let limit = Semaphore::with_options(&session(&redis.url()).await, "a", 1, options).unwrap();
    let limit = PermitLayer::new(move |_: &Request| limit.many(1)).for_grpc();
    let received = async |_: Bytes| Status::already_exists("received").into_http::<String>();
    let router = Router::new().route("/shop.Orders/Place", post(received)).layer(limit);
    let router = read_bodies_first(router).layer(DefaultBodyLimit::max(4 << 20));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::new(format!("http://{}", listener.local_addr().unwrap())).unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());

    let client = OrdersClient::new(endpoint.connect().await.unwrap());
    let upload = async |len| client.clone().place(order("a", len)).await.unwrap_err().code();
    let codes = join_all([256 << 10; 30].into_iter().chain([3 << 20]).map(upload)).await;
    assert_eq!(codes, [Code::AlreadyExists; 31]);
}
