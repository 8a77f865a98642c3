//! Redis users with the rights from the guide, and with fewer.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use leasehold::{
    AcquireError, BackendErrorKind, ConnectError, ExtendError, LockOptions, LostReason,
    ReleaseError, Session,
};
use leasehold_lua::{Script, fair, latch, multi, mutex, rwlock, semaphore};
use leasehold_tests::observe::kill_connections;
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{TIMEOUT, run_command};
use leasehold_tests::units::SECOND;
use leasehold_tests::verbs::{Everything, Refusals};
use leasehold_tests::{Server, acl};

use crate::quick_session;

async fn session_of(server: &Server, user: &str) -> Session {
    let builder = quick_session(&acl::url(server, user)).prefix(format!("{user}:"));
    builder.connect().await.expect("a session")
}

fn refusal(error: &AcquireError) -> BackendErrorKind {
    if let AcquireError::Backend { source: cause, .. } = error {
        cause.kind()
    } else {
        panic!("{error:?}")
    }
}

/// The guide lists neither too few commands nor too many.
#[test]
fn documented_rights_are_those_that_scripts_use() {
    fn used(scripts: &[&[&'static Script]]) -> BTreeSet<String> {
        let calls = scripts.iter().copied().flatten().flat_map(|it| it.source().split("call('"));
        let words = calls.skip(1).filter_map(|call| call.split_once('\'').map(|(word, _)| word));
        let upper = words.filter(|word| word.chars().all(char::is_uppercase));
        upper.map(str::to_lowercase).collect()
    }
    let [basic, special] = acl::commands();
    let name = |command: &&str| command.split('|').next().unwrap_or_default().to_owned();
    let (basic, special): (BTreeSet<_>, BTreeSet<_>) =
        (basic.iter().map(name).collect(), special.iter().map(name).collect());
    let mut needed = used(&[mutex::SCRIPTS, fair::SCRIPTS, latch::SCRIPTS]);
    needed.extend(["eval", "evalsha", "info", "publish", "subscribe", "wait"].map(str::to_owned));
    assert_eq!(basic, needed);
    let of_jobs = leasehold_lua::scripts()
        .into_iter()
        .filter(|it| ["job/", "queue/"].iter().any(|kind| it.name().starts_with(kind)));
    assert!(used(&[&of_jobs.collect::<Vec<_>>()]).is_subset(&basic));
    let all = used(&[rwlock::SCRIPTS, semaphore::SCRIPTS, multi::SCRIPTS]);
    assert_eq!(special, all.difference(&needed).cloned().collect());
}

#[tokio::test]
async fn documented_rights_are_enough() {
    let server = Server::start();
    acl::user(&server, "app", "app:").await;
    let session = session_of(&server, "app").await;
    let refusals = Everything::acquire(&session).await.use_all().await;
    assert_eq!(refusals, Refusals::new());
    leasehold_tests::job_queue::fill_and_empty(&session).await;
    assert!(session.statistics().pushed_grants > 0, "the user can receive messages");
    session.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(acl::refused(&server, "app").await, [""; 0]);
    assert!(server.keys().await.iter().all(|key| key.starts_with(b"app:lh1:")));
}

#[tokio::test]
async fn other_prefixes_are_out_of_reach() {
    let server = Server::start();
    acl::user(&server, "app", "app:").await;
    let other = || quick_session(&acl::url(&server, "app")).prefix("other:");
    let refused = other().connect().await.unwrap_err();
    let ConnectError::Inbox(cause) = refused else { panic!("{refused:?}") };
    assert_eq!(cause.kind(), BackendErrorKind::NoPermission);
    acl::change(&server, "app", "allchannels").await;
    let session = other().connect().await.unwrap();
    for kind in Kind::ALL {
        let refused = kind.lock(&session, "a", LockOptions::default()).acquire().await.unwrap_err();
        assert_eq!(refusal(&refused), BackendErrorKind::NoPermission, "{kind:?}");
    }
    assert_eq!(server.dbsize().await, 0);
}

/// Calls that are made at the same time travel together, but each gets its own answer.
#[tokio::test]
async fn forbidden_name_does_not_affect_other_calls() {
    let server = Server::start();
    acl::user(&server, "app", "app:").await;
    let session = session_of(&server, "app").await;
    for rule in ["resetkeys", "~app:lh1:*:{free*"] {
        acl::change(&server, "app", rule).await;
    }
    let acquire = async |number: u32| {
        let name = format!("{}-{number}", if number % 7 == 3 { "forbidden" } else { "free" });
        let lock = Kind::Mutex.lock(&session, name.as_str(), LockOptions::default());
        (number, lock.acquire().await)
    };
    for (number, acquired) in join_all((0..40).map(acquire)).await {
        match acquired {
            Ok(guard) if number % 7 != 3 => guard.release().await.unwrap(),
            Err(error) if number % 7 == 3 => {
                assert_eq!(refusal(&error), BackendErrorKind::NoPermission);
            }
            other => panic!("{number}: {other:?}"),
        }
    }
}

/// The error contains the server's message. The server may refuse the script itself, or a command in it.
#[tokio::test]
async fn first_call_names_the_missing_right() {
    let server = Server::start();
    acl::user(&server, "app", "app:").await;
    let session = session_of(&server, "app").await;
    for (right, named) in [("-time", "script"), ("-@scripting", "evalsha")] {
        acl::change(&server, "app", right).await;
        for kind in Kind::ALL {
            let lock = kind.lock(&session, "a", LockOptions::default());
            let refused = lock.acquire().await.unwrap_err();
            assert_eq!(refusal(&refused), BackendErrorKind::NoPermission);
            assert!(refused.to_string().contains(named), "{refused}");
        }
    }
}

/// I19
#[tokio::test]
async fn session_without_rights_or_password_is_refused() {
    let server = Server::builder().password("correct-horse").start();
    acl::user(&server, "app", "app:").await;
    for right in ["subscribe", "publish"] {
        acl::change(&server, "app", &format!("-{right}")).await;
        let refused =
            quick_session(&acl::url(&server, "app")).prefix("app:").connect().await.unwrap_err();
        let ConnectError::Inbox(cause) = refused else { panic!("{refused:?}") };
        assert_eq!(cause.kind(), BackendErrorKind::NoPermission, "{right}");
        acl::change(&server, "app", &format!("+{right}")).await;
    }
    for login in ["", ":battery-staple@", "nobody:battery-staple@", "app:battery-staple@"] {
        let url = format!("redis://{login}{}/", server.addr());
        let refused = Session::connect(&url).await.unwrap_err();
        let ConnectError::Connect(cause) = &refused else { panic!("{refused:?}") };
        assert_eq!(cause.kind(), BackendErrorKind::Auth, "{login}");
        let text = format!("{refused} {refused:?} {cause:#?}");
        assert!(!text.contains("battery") && !text.contains("horse"), "{text}");
    }
}

/// The lock is lost when its lease ends. It works again when the user has its rights back.
#[tokio::test]
async fn hold_ends_when_its_user_loses_its_rights() {
    let server = Server::start();
    for (user, rule, kind) in [
        ("limited", ["ACL", "SETUSER", "limited", "-@all"], BackendErrorKind::NoPermission),
        ("deleted", ["ACL", "DELUSER", "deleted", "another"], BackendErrorKind::Auth),
    ] {
        acl::user(&server, user, &format!("{user}:")).await;
        let session = session_of(&server, user).await;
        let lock = Kind::Mutex.lock(&session, "a", LockOptions::default().lease(4 * SECOND));
        let guard = lock.acquire().await.unwrap();
        run_command(&server, &rule).await;
        let extended = guard.extend(5 * SECOND).await;
        let Err(ExtendError::Backend { source, .. } | ExtendError::Unknown { source, .. }) =
            extended
        else {
            panic!("{extended:?}")
        };
        assert_eq!(source.kind(), kind);
        assert_eq!(refusal(&lock.acquire().await.unwrap_err()), kind);
        assert_eq!(guard.lost().await, LostReason::Unreachable);
        assert!(matches!(guard.release().await, Err(ReleaseError::Lost(_))));
        acl::user(&server, user, &format!("{user}:")).await;
        lock.acquire().await.unwrap().release().await.unwrap();
    }
}

/// Redis checks the password only when a connection is opened.
#[tokio::test]
async fn changed_password_is_noticed_by_the_next_connection() {
    let server = Server::start();
    acl::user(&server, "app", "app:").await;
    let session = session_of(&server, "app").await;
    let lock = Kind::Mutex.lock(&session, "a", LockOptions::default());
    acl::change(&server, "app", "resetpass").await;
    lock.acquire().await.unwrap().release().await.unwrap();
    kill_connections(&server, "normal").await;
    assert_eq!(refusal(&lock.acquire().await.unwrap_err()), BackendErrorKind::Auth);
}

/// The server refuses a command inside the script, so its error names the script. That is still a reply.
#[tokio::test]
async fn refusal_inside_a_script_is_no_missing_reply() {
    let server = Server::start();
    acl::user(&server, "app", "app:").await;
    let session = session_of(&server, "app").await;
    let no_replicas = ["CONFIG", "SET", "min-replicas-to-write", "1"];
    let no_right = ["ACL", "SETUSER", "app", "-@hash"];
    let mut guards = Vec::new();
    for name in ["a", "b"] {
        let lock = Kind::Mutex.lock(&session, name, LockOptions::default());
        guards.push(lock.acquire().await.unwrap());
    }
    for (guard, (change, named)) in
        guards.into_iter().zip([(no_replicas, "NOREPLICAS"), (no_right, "lacks a right")])
    {
        run_command(&server, &change).await;
        let extended = guard.extend(40 * SECOND).await.unwrap_err();
        assert!(matches!(extended, ExtendError::Backend { .. }), "{extended}");
        let released = guard.release().await.unwrap_err();
        assert!(matches!(released, ReleaseError::Backend { .. }), "{released}");
        assert!(released.to_string().contains(named), "{released}");
        run_command(&server, &["CONFIG", "SET", "min-replicas-to-write", "0"]).await;
    }
}
