//! A limit of 1 lets nobody wait, and a client sends each request when the last response has ended.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Response};
use http_body::{Body, Frame};
use leasehold_tests::scenarios::{Kind, Rig};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use leasehold_tower::{Event, LockOptions, PermitBody, PermitLayer, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

use super::{Gateway, Stream, next, stream};
use crate::client::{assert_after, background_connection, play};

fn no_waits() -> [LockOptions; 2] {
    [LockOptions::default().max_wait(Duration::ZERO), LockOptions::default().max_waiters(0)]
}

/// Two replicas. The first is farther from Redis, so an acquire of the second would overtake its release.
async fn replicas(rig: &Rig, options: LockOptions) -> [Gateway; 2] {
    let far = Gateway { options, ..Gateway::new(rig.client().await) };
    let near = Gateway { client: rig.client().await, ..far.clone() };
    assert_eq!([far.status().await, near.status().await], [200; 2]);
    for connection in rig.connections(&far.client) {
        rig.simulation().1.delay(connection, 15 * MS);
    }
    [far, near]
}

/// Sends a request, which the inner service answers with this whole response.
async fn echo(gateway: &Gateway, response: Response<Stream>) -> Response<PermitBody<Stream>> {
    let Gateway { client, name, options, .. } = gateway.clone();
    let limit = Semaphore::with_options(client.session(), name, 1, options).unwrap();
    let layer = PermitLayer::new(move |_: &http::Request<_>| limit.many(1)).for_http();
    let service = layer
        .hold_until_body_ends()
        .layer(service_fn(|it: http::Request<_>| ready(Ok::<_, ()>(it.into_body()))));
    client.run(service.oneshot(http::Request::new(response))).await.unwrap()
}

#[test]
fn next_request_is_served_by_any_replica() {
    play(Kind::AllPermits, async |rig| {
        for options in no_waits() {
            let [far, near] = replicas(rig, options).await;
            for holds_for_body in [false, true] {
                let far = Gateway { holds_for_body, ..far.clone() };
                assert!(far.get(String::new()).await.body().is_end_stream());
                assert_eq!(near.status().await, 200, "after an empty body");
                let mut body = far.get("four".to_owned()).await.into_body();
                assert!(timeout(MS, far.client.run(next(&mut body))).await.is_err());
                assert_eq!((body.size_hint().exact(), body.is_end_stream()), (Some(4), false));
                assert_eq!(next(&mut body).await.unwrap().unwrap().into_data().unwrap(), "four");
                assert!(body.is_end_stream());
                assert_eq!(near.status().await, 200, "after a sized body");
            }
        }
    });
}

#[test]
fn only_the_last_frame_awaits_the_release() {
    play(Kind::AllPermits, async |rig| {
        let [options, _] = no_waits();
        let [far, near] = replicas(rig, options).await;
        for end in ["end", "trailers", "length"] {
            let (sender, body) = stream();
            let mut response = Response::new(body);
            sender.send(Ok(Frame::data("first".into()))).unwrap();
            if end == "trailers" {
                sender.send(Ok(Frame::trailers(HeaderMap::new()))).unwrap();
            } else if end == "length" {
                response.headers_mut().insert(CONTENT_LENGTH, 9.into());
                sender.send(Ok(Frame::data("last".into()))).unwrap();
            }
            drop(sender);
            let mut body = echo(&far, response).await.into_body();
            timeout(MS, next(&mut body)).await.unwrap().unwrap().unwrap();
            assert_eq!(near.status().await, 503, "before the {end}");
            let last = far.client.run(next(&mut body)).await.map(|it| it.unwrap().is_trailers());
            assert_eq!(last, (end != "end").then_some(end == "trailers"));
            assert_eq!(near.status().await, 200, "after the {end}");
        }
    });
}

/// Each piece is a copy, which a slow client keeps in memory.
#[test]
fn large_last_frame_is_passed_on_in_pieces() {
    play(Kind::AllPermits, async |rig| {
        const PIECE: usize = 64 * 1024;
        let [options, _] = no_waits();
        let [far, near] = replicas(rig, options).await;
        for length in [PIECE, PIECE + 1, 5 * PIECE] {
            let text: String = ('a'..='z').cycle().take(length).collect();
            let mut body = far.get(text.clone()).await.into_body();
            let mut left = length;
            for expected in text.as_bytes().chunks(PIECE) {
                let frame = far.client.run(next(&mut body)).await.unwrap().unwrap();
                let piece = frame.into_data().unwrap();
                assert!(piece == expected, "a wrong piece of {} bytes", piece.len());
                left -= piece.len();
                assert_eq!(body.size_hint().exact(), Some(left as u64));
                assert_eq!(body.is_end_stream(), left == 0);
                assert_eq!(near.status().await, 200);
            }
            assert!(next(&mut body).await.is_none());
        }
    });
}

#[test]
fn limit_with_a_wait_copies_no_frame() {
    play(Kind::AllPermits, async |rig| {
        let text = "a".repeat(1 << 20);
        let original = text.as_bytes().as_ptr_range();
        let mut body = Gateway::new(rig.client().await).get(text).await.into_body();
        let data = next(&mut body).await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(data.as_ptr_range(), original);
    });
}

/// A server need not read the streams of these responses.
#[test]
fn response_without_content_holds_no_permit() {
    play(Kind::AllPermits, async |rig| {
        let [options, _] = no_waits();
        let [far, near] = replicas(rig, options).await;
        for (head, next_replica) in [
            (Response::builder().status(204), &near),
            (Response::builder().status(304), &near),
            (Response::builder().header(CONTENT_LENGTH, 0), &far),
        ] {
            let response = head.body(stream().1).unwrap();
            let unread = echo(&far, response).await;
            assert_eq!(next_replica.status().await, 200, "after a {}", unread.status());
        }
    });
}

/// The response is not `Send`, which the layer has always allowed.
#[test]
fn plain_layer_releases_before_its_next_acquire() {
    play(Kind::AllPermits, async |rig| {
        for options in no_waits() {
            let client = rig.client().await;
            rig.simulation().1.delay(background_connection(rig, &client), 15 * MS);
            let limit = Semaphore::with_options(client.session(), "a", 1, options).unwrap();
            let inner =
                service_fn(async |fails| if fails { Err("inner") } else { Ok(Rc::new(())) });
            let service = PermitLayer::new(move |_: &bool| limit.many(1)).layer(inner);
            for fails in [false, false, true].repeat(10) {
                let error = client.run(service.clone().oneshot(fails)).await.err();
                assert_eq!(error.map(|it| it.to_string()).as_deref(), fails.then_some("inner"));
            }
            client.is_idle().await;
        }
    });
}

#[test]
fn silent_server_delays_a_response_only_briefly() {
    play(Kind::AllPermits, async |rig| {
        let [tries, _] = no_waits();
        for (options, delay) in [(tries, 50 * MS), (LockOptions::default(), Duration::ZERO)] {
            let gateway = Gateway { options, ..Gateway::new(rig.client().await) };
            let mut body = gateway.get("four".to_owned()).await.into_body();
            rig.silence(&gateway.client, SECOND);
            let start = Instant::now();
            let frame = gateway.client.run(next(&mut body)).await.unwrap().unwrap();
            assert_after(start, Instant::now(), delay);
            assert_eq!(frame.into_data().unwrap(), "four");
            drop(body);
            sleep(SECOND + 10 * MS).await;
            assert_eq!(gateway.status().await, 200);
            assert_eq!(gateway.client.reported(|it| matches!(it, Event::ReleaseUnknown { .. })), 0);
        }
    });
}

#[test]
fn lost_permit_changes_no_response() {
    play(Kind::AllPermits, async |rig| {
        let [options, _] = no_waits();
        let gateway = Gateway { options, ..Gateway::new(rig.client().await) };
        let mut body = gateway.get("four".to_owned()).await.into_body();
        rig.simulation().1.clear();
        let frame = gateway.client.run(next(&mut body)).await.unwrap().unwrap();
        assert_eq!(frame.into_data().unwrap(), "four");
        sleep(MINUTE).await;
        assert_eq!(gateway.client.reported(|it| matches!(it, Event::Lost { .. })), 1);
    });
}

/// All requests share one task, as with `buffer_unordered`, and give up during a stall.
#[test]
fn release_sends_no_queued_acquires() {
    play(Kind::AllPermits, async |rig| {
        let [_, options] = no_waits();
        let gateway = Gateway { options, ..Gateway::new(rig.client().await) };
        let mut body = gateway.get("four".to_owned()).await.into_body();
        let before = rig.simulation().1.calls();
        rig.silence(&gateway.client, SECOND);
        let requests = timeout(200 * MS, join_all((0..3000).map(|_| gateway.status())));
        let last_frame = async {
            sleep(10 * MS).await;
            gateway.client.run(next(&mut body)).await.unwrap().unwrap()
        };
        assert!(tokio::join!(requests, last_frame).0.is_err());
        sleep(2 * MINUTE).await;
        let calls = rig.simulation().1.calls() - before;
        assert!(calls < 3000, "{calls} calls");
        assert_eq!(gateway.status().await, 200);
    });
}
