//! `for_grpc`: refusals as statuses. The example `grpc_limit` is tested with real clients.

use super::*;

impl Gateway {
    fn grpc(client: Client) -> Self {
        Self { is_grpc: true, content_type: "application/grpc", ..Self::new(client) }
    }

    /// The gRPC status and the message of a refusal, which must have only trailers.
    async fn grpc_refusal(&self) -> (String, String) {
        let (head, mut body) = self.get(String::new()).await.into_parts();
        assert!(head.extensions.get::<Arc<LimitError>>().is_some());
        assert!(body.is_end_stream() && next(&mut body).await.is_none());
        let header = |name: &str| head.headers[name].to_str().unwrap().to_owned();
        assert_eq!((head.status.as_u16(), head.headers.len()), (200, 3));
        assert_eq!(header("content-type"), self.content_type);
        assert!(!header("grpc-message").contains("secret"));
        (header("grpc-status"), header("grpc-message"))
    }

    async fn is_served(&self) -> bool {
        !self.get(String::new()).await.headers().contains_key("grpc-status")
    }
}

#[test]
fn each_cause_has_its_status() {
    play(Kind::AllPermits, async |rig| {
        let gateway = Gateway::grpc(rig.client().await);
        assert_eq!(Gateway { name: "", ..gateway.clone() }.grpc_refusal().await.0, "3");
        for weight in [0, 2] {
            assert_eq!(Gateway { weight, ..gateway.clone() }.grpc_refusal().await.0, "13");
        }
        rig.stop();
        assert_eq!(gateway.grpc_refusal().await, ("14".into(), "temporarily unavailable".into()));
        assert!(Gateway { has_all_options: true, ..gateway }.is_served().await);
        rig.start_again();
    });
}

#[test]
fn content_type_chooses_the_refusal() {
    play(Kind::AllPermits, async |rig| {
        for is_grpc in [false, true] {
            let json = Gateway { is_grpc, name: "", ..Gateway::new(rig.client().await) };
            assert_eq!(json.status().await, 400);
            for content_type in ["application/grpc", "application/grpc-web+proto"] {
                assert_eq!(Gateway { content_type, ..json.clone() }.grpc_refusal().await.0, "3");
            }
        }
    });
}

/// With a wait of zero, another replica can serve the next call as soon as the trailers have arrived.
#[test]
fn stream_counts_until_its_trailers() {
    play(Kind::AllPermits, async |rig| {
        for (wait, turn) in [(200, 0), (200, 100), (0, 0), (0, 100)] {
            let options = LockOptions::default().max_wait(wait * MS);
            let gateway = Gateway { options, turn: turn * MS, ..Gateway::grpc(rig.client().await) };
            let replica = Gateway { client: rig.client().await, ..gateway.clone() };
            let (frames, body) = stream();
            let mut body = gateway.get(body).await.into_body();
            frames.send(Ok(Frame::data("message".into()))).unwrap();
            assert!(gateway.client.run(next(&mut body)).await.unwrap().unwrap().is_data());
            assert_eq!(replica.grpc_refusal().await, ("14".into(), "too many requests".into()));
            let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 10.into())]);
            frames.send(Ok(Frame::trailers(trailers.clone()))).unwrap();
            let last = gateway.client.run(next(&mut body)).await.unwrap().unwrap();
            assert_eq!(last.into_trailers().unwrap(), trailers);
            assert!(replica.is_served().await, "{wait} ms, {turn} ms");
            sleep(2 * SECOND).await;
        }
    });
}
