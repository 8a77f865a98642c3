//! Code that users expect to compile and work with only the crate that they have picked.

use leasehold_multi_lock::MultiLock;
use leasehold_mutex::{
    AcquireError, Event, Exclusive, FencingToken, Guard, LostReason, Mode, Mutex, Name,
};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::{MINUTE, SECOND};
use tokio::time::sleep;

use crate::client::play;

async fn finish<M: Mode>(guard: Guard<M>) {
    guard.release().await.unwrap();
}

fn token<M: Exclusive>(guard: &Guard<M>) -> FencingToken {
    guard.fencing_token()
}

#[test]
fn generic_code_takes_guards_and_borrowed_names() {
    play(Kind::Mutex, async |rig| {
        let name = Name::in_group("shop", "order");
        let guard =
            Mutex::new(rig.client().await.session(), &name).unwrap().acquire().await.unwrap();
        assert_eq!(guard.name(), &name);
        assert!(token(&guard).get() > 0);
        finish(guard).await;
    });
}

/// The guide warns of these. The docs of `RwLock::write` test that its request cannot be awaited.
#[test]
fn habits_from_tokio_take_no_lock() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let lock = leasehold_rwlock::RwLock::new(client.session(), "catalog").unwrap();
        let _request = lock.write();
        let guard = lock.write().try_acquire().await.unwrap().expect("a request holds nothing");
        assert!(matches!(lock.write().try_acquire().await, Ok(None)), "busy is no error");
        finish(guard).await;
        finish(lock.write().try_acquire().await.unwrap().expect("a release is awaited")).await;
    });
}

#[test]
fn only_temporary_errors_are_retryable() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let mutex = Mutex::new(client.session(), "lock").unwrap();
        let is_retryable = async || mutex.acquire_within(SECOND).await.unwrap_err().is_retryable();
        let guard = mutex.acquire().await.unwrap();
        assert!(is_retryable().await);
        finish(guard).await;
        for (reply, expected) in
            [("-OOM full", true), ("-READONLY replica", true), ("-NOPERM no", false)]
        {
            rig.simulation().1.answer_scripts(Some(reply));
            assert_eq!(is_retryable().await, expected, "{reply}");
        }
        rig.simulation().1.answer_scripts(None);
        client.session().shutdown(MINUTE).await.unwrap();
        assert!(!is_retryable().await);
        assert!(!AcquireError::MissedTurn { name: "lock".into() }.is_retryable());
    });
}

#[test]
fn event_prints_on_one_line() {
    let lost = Event::Lost { name: "a\nb".into(), reason: LostReason::NotOwner };
    assert_eq!(lost.to_string(), r#""a\nb": lock lost: somebody else holds it"#);
    assert_eq!(Event::InboxDown.to_string(), "receiving no messages");
}

#[test]
fn multi_lock_names_its_wait_or_waits_forever() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let [a, b] = ["a", "b"].map(|name| Mutex::new(client.session(), name).unwrap());
        let guard = b.acquire().await.unwrap();
        let both = MultiLock::of(&a).and(&b);
        let error = both.acquire().await.unwrap_err();
        assert!(error.to_string().contains("(max_wait)"), "{error}");

        let both = both.wait_forever();
        let (acquired, ()) = tokio::join!(both.acquire(), async {
            sleep(5 * MINUTE).await;
            finish(guard).await;
        });
        acquired.unwrap().release().await.unwrap();
    });
}
