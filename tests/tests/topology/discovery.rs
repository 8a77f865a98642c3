//! The credentials and rights with which a session learns other sentinels. The simulation has no users.

use leasehold_mutex::{LockOptions, Session};
use leasehold_tests::markdown::code_block;
use leasehold_tests::scene::{EventLog, TIMEOUT, mutex, run_command};
use leasehold_tests::topology::Sentinels;
use leasehold_tests::{Server, acl, eventually};

/// Opens a session that knows only the first sentinel. Its user there has these rights, and the master has another user.
async fn session(all: &Sentinels, rights: &[&str], events: &EventLog) -> Session {
    for sentinel in all.sentinels() {
        let rule = [
            "ACL",
            "SETUSER",
            "watcher",
            "on",
            ">one",
            "+client",
            "+sentinel|get-master-addr-by-name",
        ];
        run_command(sentinel, &[&rule, rights].concat()).await;
    }
    run_command(&all.servers()[0], &["ACL", "SETUSER", "app", "on", ">two", "~*", "&*", "+@all"])
        .await;
    let named = format!("redis://watcher:one@{}/", all.sentinels()[0].addr());
    let builder = Session::sentinel_builder([named], format!("redis://app:two@{}/", all.service()));
    events.record(builder.unwrap().connect_timeout(TIMEOUT)).connect().await.unwrap()
}

/// Whether the latest command of the session at this sentinel was a lookup, at least a second after it has connected.
async fn is_source(sentinel: &Server) -> bool {
    let mut connection = sentinel.connection().await;
    let clients: String =
        redis::cmd("CLIENT").arg("LIST").query_async(&mut connection).await.unwrap();
    let is_settled = |line: &&str| !line.contains(" age=0 ") && !line.contains(" age=1 ");
    clients
        .lines()
        .filter(is_settled)
        .any(|line| line.contains("user=watcher") && line.contains("cmd=sentinel|get-master"))
}

#[tokio::test]
async fn learned_sentinel_gets_the_credentials_of_sentinels() {
    let all = Sentinels::start().await;
    let [named, second, third] = all.sentinels() else { unreachable!("three sentinels") };
    let _session =
        session(&all, &["+sentinel|sentinels", "+sentinel|myid"], &EventLog::default()).await;
    eventually(TIMEOUT, "the named sentinel is asked again", async || is_source(named).await).await;
    named.kill();
    let has_moved_on = async || is_source(second).await || is_source(third).await;
    eventually(2 * TIMEOUT, "a learned sentinel is asked", has_moved_on).await;
    for learned in [second, third] {
        assert_eq!(acl::refused(learned, "app").await, [""; 0], "the master's user has logged in");
    }
}

#[tokio::test]
async fn missing_right_to_discover_is_no_error() {
    let all = Sentinels::start().await;
    let events = EventLog::default();
    let session = session(&all, &[], &events).await;
    let named = &all.sentinels()[0];
    let has_tried = async || !acl::refused(named, "watcher").await.is_empty();
    eventually(TIMEOUT, "the sentinel refuses", has_tried).await;
    eventually(TIMEOUT, "the lookups go on", async || is_source(named).await).await;
    let lock = mutex(&session, "lock", LockOptions::default());
    lock.acquire().await.unwrap().release().await.unwrap();
    assert_eq!(events.all(), []);
}

#[tokio::test]
async fn permissions_of_the_guide_are_enough() {
    let guide = include_str!("../../../crates/leasehold/src/guide/operations.md");
    let (_, rule) =
        code_block(guide, "SETUSER watcher").split_once("watcher on >password").unwrap();
    let all = Sentinels::start().await;
    let master = &all.servers()[0];
    for sentinel in all.sentinels() {
        acl::user_with(sentinel, "watcher", rule).await;
    }
    acl::user(master, "app", "").await;
    acl::change(master, "app", "+role").await;
    let named = acl::url(&all.sentinels()[0], "watcher");
    let builder =
        Session::sentinel_builder([named], format!("redis://app:pass@{}/", all.service()));
    let session = builder.unwrap().connect_timeout(TIMEOUT).connect().await.unwrap();
    mutex(&session, "lock", LockOptions::default())
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    for sentinel in all.sentinels() {
        eventually(TIMEOUT, "it votes", async || is_source(sentinel).await).await;
        assert_eq!(acl::refused(sentinel, "watcher").await, [""; 0]);
    }
    assert_eq!(acl::refused(master, "app").await, [""; 0]);
}
