//! `for_http`: refusals as responses, and permits that last as long as a body.

mod grpc;
mod sequential;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, Response};
use http_body::{Body, Frame};
use leasehold_tests::scenarios::{Client, Kind};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use leasehold_tower::{
    Event, LimitError, LockOptions, LostReason, PermitBody, PermitLayer, Semaphore,
};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tower::{Layer, ServiceExt, service_fn};

use crate::client::{HAND_OVER, play};

type Bytes = <String as Body>::Data;
type Item = Result<Frame<Bytes>, &'static str>;

/// A body whose frames come from the test. It ends when the sender is dropped.
struct Stream(mpsc::UnboundedReceiver<Item>);

fn stream() -> (mpsc::UnboundedSender<Item>, Stream) {
    let (sender, frames) = mpsc::unbounded_channel();
    (sender, Stream(frames))
}

impl Body for Stream {
    type Data = Bytes;
    type Error = &'static str;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Item>> {
        self.0.poll_recv(context)
    }
}

async fn next<B: Body + Unpin>(body: &mut B) -> Option<Result<Frame<B::Data>, B::Error>> {
    poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await
}

/// The settings of a gateway with one permit.
#[derive(Clone)]
struct Gateway {
    client: Client,
    name: &'static str,
    weight: u32,
    options: LockOptions,
    holds_for_body: bool,
    has_all_options: bool,
    is_grpc: bool,
    content_type: &'static str,
    turn: Duration,
}

impl Gateway {
    fn new(client: Client) -> Self {
        let options = LockOptions::default().max_wait(200 * MS).lease(3 * SECOND);
        let (holds_for_body, has_all_options) = (true, false);
        Self {
            client,
            name: "secret",
            weight: 1,
            options,
            holds_for_body,
            has_all_options,
            is_grpc: false,
            content_type: "application/json",
            turn: Duration::ZERO,
        }
    }

    /// Sends a request, which the inner service answers with this body.
    async fn get<B: Body + Send + 'static>(&self, body: B) -> Response<PermitBody<B>> {
        let Self { client, name, weight, options, .. } = self.clone();
        let layer = PermitLayer::new(move |_: &http::Request<B>| {
            Semaphore::with_options(client.session(), name, 1, options.clone())?.many(weight)
        });
        let layer = if self.has_all_options { layer.fail_open().reserve_nothing() } else { layer };
        let layer = layer.passing(self.turn);
        let layer = if self.is_grpc { layer.for_grpc() } else { layer.for_http() };
        let layer = if self.holds_for_body { layer.hold_until_body_ends() } else { layer };
        let echo =
            async |request: http::Request<B>| Ok::<_, ()>(Response::new(request.into_body()));
        let request = http::Request::builder().header("content-type", self.content_type).body(body);
        self.client.run(layer.layer(service_fn(echo)).oneshot(request.unwrap())).await.unwrap()
    }

    async fn status(&self) -> u16 {
        self.get(String::new()).await.status().as_u16()
    }

    /// The status, the header `Retry-After` and the text of a refusal.
    async fn refusal(&self) -> (u16, Option<u64>, String) {
        let (head, mut body) = self.get(String::new()).await.into_parts();
        assert!(head.extensions.get::<Arc<LimitError>>().is_some());
        let (size, had_ended) = (body.size_hint().exact(), body.is_end_stream());
        let text = next(&mut body).await.unwrap().unwrap().into_data().unwrap();
        assert_eq!((size, had_ended), (Some(text.len() as u64), false));
        assert!(body.is_end_stream() && next(&mut body).await.is_none());
        let text = String::from_utf8(text.to_vec()).unwrap();
        assert!(!text.contains("secret"), "{text}");
        let seconds = head.headers.get(RETRY_AFTER).map(|it| it.to_str().unwrap().parse().unwrap());
        (head.status.as_u16(), seconds, text)
    }
}

#[test]
fn streams_count_only_with_the_option() {
    play(Kind::AllPermits, async |rig| {
        let gateway = Gateway::new(rig.client().await);
        for (holds_for_body, expected) in [(true, 1), (false, 5)] {
            let (gateway, mut open) = (Gateway { holds_for_body, ..gateway.clone() }, Vec::new());
            for _ in 0..5 {
                let (sender, body) = stream();
                open.push((sender, gateway.get(body).await));
            }
            assert_eq!(open.iter().filter(|(_, it)| it.status() == 200).count(), expected);
        }
    });
}

/// Except in the last case, the body still exists when its permit is free.
#[test]
fn every_end_of_a_body_frees_the_permit() {
    play(Kind::AllPermits, async |rig| {
        let gateway = Gateway::new(rig.client().await);
        for end in ["end", "error", "trailers", "drop"] {
            let (sender, body) = stream();
            let mut body = gateway.get(body).await.into_body();
            sender.send(Ok(Frame::data("first".into()))).unwrap();
            assert_eq!(next(&mut body).await.unwrap().unwrap().into_data().unwrap(), "first");
            sleep(MINUTE).await;
            assert_eq!(gateway.status().await, 503, "before the {end}");
            match end {
                "end" => {
                    drop(sender);
                    assert!(next(&mut body).await.is_none());
                }
                "error" => {
                    sender.send(Err("broken")).unwrap();
                    assert_eq!(next(&mut body).await.unwrap().unwrap_err(), "broken");
                }
                "trailers" => {
                    sender.send(Ok(Frame::trailers(HeaderMap::new()))).unwrap();
                    assert!(next(&mut body).await.unwrap().unwrap().is_trailers());
                }
                _ => drop(body),
            }
            assert_eq!(gateway.status().await, 200, "after the {end}");
        }
    });
}

#[test]
fn sized_body_ends_with_its_last_byte() {
    play(Kind::AllPermits, async |rig| {
        let gateway = Gateway::new(rig.client().await);
        let empty = gateway.get(String::new()).await.into_body();
        assert!(empty.is_end_stream());
        let mut body = gateway.get("four".to_owned()).await.into_body();
        assert_eq!(body.size_hint().exact(), Some(4), "an empty body holds no permit");
        assert_eq!(gateway.status().await, 503);
        next(&mut body).await.unwrap().unwrap();
        assert!(body.is_end_stream());
        assert_eq!(gateway.status().await, 200);
    });
}

#[test]
fn stream_goes_on_after_hold_at_most() {
    play(Kind::AllPermits, async |rig| {
        let (mut gateway, (sender, body)) = (Gateway::new(rig.client().await), stream());
        let by_default = gateway.get(stream().1).await;
        sleep(30 * MINUTE).await;
        assert_eq!(gateway.status().await, 503);
        drop(by_default);
        gateway.options = gateway.options.hold_at_most(10 * MINUTE);
        let mut body = gateway.get(body).await.into_body();
        sleep(10 * MINUTE - SECOND).await;
        assert_eq!(gateway.status().await, 503);
        sleep(SECOND + HAND_OVER).await;
        assert_eq!(gateway.status().await, 200);
        sender.send(Ok(Frame::data("late".into()))).unwrap();
        assert_eq!(next(&mut body).await.unwrap().unwrap().into_data().unwrap(), "late");
        let lost = Event::Lost { name: "secret".into(), reason: LostReason::HoldLimit };
        assert_eq!(gateway.client.reported(|event| *event == lost), 1);
    });
}

#[test]
fn each_refusal_has_its_status() {
    play(Kind::AllPermits, async |rig| {
        let (gateway, server) = (Gateway::new(rig.client().await), rig.simulation().1);
        let with = |options| Gateway { options, ..gateway.clone() };
        let expect = async |gateway: &Gateway, status, seconds, words: &str| {
            let found = gateway.refusal().await;
            assert!(
                (found.0, found.1) == (status, seconds) && found.2.contains(words),
                "{found:?}"
            );
        };
        let open = gateway.get(stream().1).await;
        expect(&gateway, 503, Some(3), "too many").await;
        expect(&with(LockOptions::default().max_waiters(0)), 503, Some(3), "too many").await;
        drop(open);
        expect(&Gateway { name: "", ..gateway.clone() }, 400, None, "name must be").await;
        expect(&Gateway { weight: 0, ..gateway.clone() }, 500, None, "permits must be").await;
        expect(&Gateway { weight: 2, ..gateway.clone() }, 500, None, "more than the limit").await;
        expect(&with(LockOptions::default().lease(MS / 2)), 500, None, "lease must be").await;
        server.answer_scripts(Some("-NOPERM secret"));
        expect(&gateway, 500, None, "lacks a right").await;
        server.answer_scripts(Some("-OOM secret"));
        expect(&gateway, 503, Some(1), "unavailable").await;
        server.answer_scripts(None);
        server.restart(SECOND);
        expect(&gateway, 503, Some(1), "unavailable").await;
        sleep(MINUTE).await;
        gateway.client.run(gateway.client.session().shutdown(SECOND)).await.unwrap();
        expect(&gateway, 503, Some(1), "unavailable").await;
    });
}

#[test]
fn inner_error_keeps_its_type() {
    play(Kind::AllPermits, async |rig| {
        let client = rig.client().await;
        let semaphore = Semaphore::new(client.session(), "a", 1).unwrap();
        let layer = PermitLayer::new(move |_: &http::Request<()>| semaphore.many(1));
        let failing = service_fn(|_| std::future::ready(Err::<Response<String>, _>(7)));
        let service = layer.for_http().hold_until_body_ends().layer(failing);
        for _ in 0..2 {
            assert_eq!(
                client.run(service.clone().oneshot(http::Request::new(()))).await.unwrap_err(),
                7
            );
        }
    });
}

#[test]
fn options_combine() {
    play(Kind::AllPermits, async |rig| {
        let gateway = Gateway { has_all_options: true, ..Gateway::new(rig.client().await) };
        let _lost_in_the_outage = gateway.get(stream().1).await;
        assert_eq!(gateway.status().await, 503);
        rig.simulation().1.restart(MINUTE);
        let mut unlimited = gateway.get("text".to_owned()).await.into_body();
        sleep(MINUTE / 2).await;
        assert_eq!(gateway.status().await, 200);
        assert_eq!(Gateway { name: "", ..gateway.clone() }.status().await, 400);
        sleep(MINUTE).await;
        let open = gateway.get(stream().1).await;
        assert_eq!((open.status().as_u16(), gateway.status().await), (200, 503));
        assert_eq!(next(&mut unlimited).await.unwrap().unwrap().into_data().unwrap(), "text");
    });
}

#[test]
fn passing_layer_counts_streams_cancels_nothing_and_reports_a_pause() {
    play(Kind::AllPermits, async |rig| {
        let gateway = Gateway { turn: 100 * MS, ..Gateway::new(rig.client().await) };
        let semaphore = Semaphore::new(gateway.client.session(), gateway.name, 1).unwrap();
        let (frames, body) = stream();
        let mut body = gateway.get(body).await.into_body();
        assert_eq!(gateway.status().await, 503);
        semaphore.force_release(|_| true).await.unwrap();
        sleep(2 * SECOND).await;
        frames.send(Ok(Frame::data("goes on".into()))).unwrap();
        assert!(next(&mut body).await.unwrap().is_ok());
        drop(frames);
        assert!(next(&mut body).await.is_none());
        assert_eq!(gateway.status().await, 200);
        semaphore.pause(MINUTE).await.unwrap();
        sleep(100 * MS).await;
        assert_eq!(gateway.refusal().await.1, Some(60));
        semaphore.resume().await.unwrap();
    });
}
