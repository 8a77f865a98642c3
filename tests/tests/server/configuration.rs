//! What a service needs around its locks: options from a file, a session that ends with `main`, and errors to return.

use std::error::Error;
use std::fmt::Debug;

use leasehold::{
    ConnectError, FencingToken, LatchOptions, LockOptions, Mutex, Owner, QuorumOptions, Session,
};
use leasehold_tests::Server;
use leasehold_tests::scene::session;
use leasehold_tests::units::{MS, SECOND};
use serde_json::{Value, from_value, json, to_value};

#[test]
fn options_are_read_and_written_with_units() {
    let defaults = LockOptions::default;
    let all = defaults().lease(10 * SECOND).hold_at_most(5400 * SECOND).hold_at_least(500 * MS);
    let all = all
        .wait_forever()
        .max_waiters(50)
        .label("a \"b\"")
        .class("batch")
        .wait_replicas(1, 20 * MS);
    let written = json!({
        "lease": "10s", "hold_at_most": "1h 30m", "hold_at_least": "500ms", "max_wait": "forever",
        "max_waiters": 50, "label": "a \"b\"", "class": "batch", "wait_replicas": { "count": 1, "within": "20ms" },
    });
    let brief = json!({ "hold_at_most": "5s", "max_wait": "5s", "wait_replicas": { "count": 2 } });
    for (options, written) in [
        (all, written),
        (defaults().hold_at_most(5 * SECOND).wait_replicas(2, None), brief),
        (defaults().hold_forever(), json!({ "hold_at_most": "forever", "max_wait": "5s" })),
        (defaults().fixed(SECOND), json!({ "fixed": "1s", "max_wait": "5s" })),
    ] {
        assert_eq!(to_value(&options).unwrap(), written);
        assert_eq!(from_value::<LockOptions>(written).unwrap(), options);
    }
    assert_eq!(from_value::<LockOptions>(json!({})).unwrap(), defaults());

    let latch = from_value::<LatchOptions>(json!({ "expires_after": "2h", "allow_empty": true }));
    assert_eq!(latch.unwrap(), LatchOptions::default().expires_after(7200 * SECOND).allow_empty());
    let written = json!({ "each": { "max_wait": "5s" }, "node_timeout": "20ms", "max_wait": "1m", "retries": 2 });
    assert_eq!(to_value(from_value::<QuorumOptions>(written.clone()).unwrap()).unwrap(), written);
}

#[test]
fn bad_options_name_their_cause() {
    for (written, cause) in [
        (json!({ "leese": "1s" }), "unknown field `leese`"),
        (json!({ "lease": 30 }), "a duration with a unit"),
        (json!({ "lease": "30" }), "\"30\" is no duration"),
        (json!({ "max_wait": "5M" }), "minutes are m"),
        (json!({ "lease": "forever" }), "cannot be forever"),
        (json!({ "hold_at_least": "forever" }), "cannot be forever"),
        (json!({ "hold_at_most": "8d" }), "hold_at_most must be 1 ms to 7 days"),
        (json!({ "lease": "25h" }), "lease must be 1 ms to 24 h"),
        (json!({ "lease": "1s", "fixed": "1s" }), "exclude each other"),
    ] {
        let error = from_value::<LockOptions>(written).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn owners_and_tokens_travel_as_text_and_as_json() {
    let server = Server::start();
    let mutex = Mutex::new(&session(&server.url()).await, "a").unwrap();
    let guard = mutex.acquire().await.unwrap();
    let token = guard.fencing_token();
    assert_eq!(token.to_string().parse(), Ok(token));
    let sent = to_value((guard.detach(), token)).unwrap();
    assert!(sent[0].is_string() && sent[1] == token.get(), "{sent}");
    let (owner, received): (Owner, FencingToken) = from_value(sent).unwrap();
    assert_eq!(mutex.adopt(&owner).await.unwrap().fencing_token(), received);

    let errors = [
        from_value::<Owner>(Value::from("secret")).unwrap_err().to_string(),
        "secret".parse::<FencingToken>().unwrap_err().to_string(),
    ];
    assert!(errors.iter().all(|error| !error.contains("secret")), "{errors:?}");
}

#[tokio::test]
async fn builder_shuts_its_session_down_after_an_error() {
    let server = Server::start();
    let builder = Session::builder(server.url()).unwrap().prefix("app:");
    let failed = builder.run(async |session| {
        let guard = Mutex::new(&session, "a")?.acquire().await?;
        assert!(server.keys().await.contains(&b"app:lh1:mutex:{a}".to_vec()));
        drop(guard);
        Err::<(), Box<dyn Error>>("the work fails".into())
    });
    assert_eq!(failed.await.unwrap_err().to_string(), "the work fails");
    assert_eq!(server.keys().await, [b"app:lh1:mutex:{a}:token"]);
}

#[tokio::test]
async fn guard_that_outlives_run_keeps_its_lock() {
    let server = Server::start();
    let options = leasehold::LockOptions::default().lease(2 * SECOND);
    let work = async |session| {
        Ok::<_, Box<dyn Error>>(Mutex::with_options(&session, "a", options)?.acquire().await?)
    };
    let guard = Session::run(server.url(), work).await.unwrap();
    assert_eq!(guard.lost().await, leasehold::LostReason::Shutdown);
    let rival = Mutex::new(&session(&server.url()).await, "a").unwrap();
    assert!(rival.acquire_within(3 * SECOND).await.is_err());
    drop(guard);
    drop(rival.acquire_within(SECOND).await.unwrap());
}

/// `main` prints its error with `Debug`.
#[tokio::test]
async fn errors_that_main_returns_are_sentences() {
    fn printed(error: impl Debug) -> String {
        format!("Error: {error:?}")
    }
    assert!(printed(ConnectError::Url).starts_with("Error: not the address of a Redis server"));
    let server = Server::start();
    let session = session(&server.url()).await;
    let mutex = Mutex::new(&session, "a").unwrap();
    let guard = mutex.acquire().await.unwrap();
    session.shutdown(5 * SECOND).await.unwrap();
    let closed = printed(mutex.acquire().await.unwrap_err());
    assert_eq!(closed, "Error: \"a\" was not acquired: the session is shut down");
    let lost = printed(guard.release().await.unwrap_err());
    assert_eq!(lost, "Error: \"a\" was lost: the session was shut down");
}

#[test]
fn queue_options_are_read_written_and_checked() {
    use leasehold::QueueOptions;
    let options = QueueOptions::default()
        .attempts(3)
        .backoff(MS, SECOND)
        .time_limit(90 * SECOND)
        .dead_letters();
    let options = options
        .remember_ids(60 * SECOND)
        .max_backlog(20_000)
        .lease(SECOND)
        .wait_replicas(1, 20 * MS);
    let written = json!({
        "attempts": 3, "backoff": { "first": "1ms", "max": "1s" }, "time_limit": "1m 30s", "dead_letters": true,
        "remember_ids": "1m", "max_backlog": 20_000, "lease": "1s", "wait_replicas": { "count": 1, "within": "20ms" },
    });
    assert_eq!(to_value(&options).unwrap(), written);
    assert_eq!(from_value::<QueueOptions>(written).unwrap(), options);
    assert_eq!(from_value::<QueueOptions>(json!({})).unwrap(), QueueOptions::default());
    let none = from_value::<QueueOptions>(json!({ "wait_replicas": { "count": 0 } })).unwrap();
    assert!(
        none == QueueOptions::default().wait_replicas(0, None) && none != QueueOptions::default()
    );
    for (wrong, text) in [
        (json!({ "atempts": 3 }), "unknown field"),
        (json!({ "attempts": 0 }), "attempts"),
        (json!({ "lease": "2days" }), "lease"),
        (json!({ "time_limit": 5 }), "a duration with a unit"),
        (json!({ "wait_replicas": { "count": 1, "within": "1m" } }), "wait_replicas"),
    ] {
        let error = from_value::<QueueOptions>(wrong).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
}
