//! One configured address leads to another group of sentinels. The guide says to give each group its own master name and
//! password; the simulation has no passwords.

use leasehold_tests::scene::session;
use leasehold_tests::topology::start_together;
use tokio::time::{sleep, timeout};

use super::*;

struct Group {
    master: Server,
    sentinels: Vec<Server>,
}

impl Group {
    async fn start(name: &str, password: &str) -> Self {
        let master = Server::builder().password(password).start();
        let port = master.addr().port();
        let settings = format!(
            "sentinel monitor {name} 127.0.0.1 {port} 2\nsentinel auth-pass {name} {password}\n"
        );
        let sentinel = || Server::builder().password(password).sentinel(settings.clone()).start();
        let sentinels = start_together(3, sentinel);
        for sentinel in &sentinels {
            let mut connection = sentinel.connection().await;
            let knows_the_others = async || {
                let mut ask = redis::cmd("SENTINEL");
                let others = ask.arg("SENTINELS").arg(name).query_async(&mut connection).await;
                others.is_ok_and(|others: Vec<redis::Value>| others.len() == 2)
            };
            eventually(3 * TIMEOUT, "the sentinels meet", knows_the_others).await;
        }
        Self { master, sentinels }
    }
}

/// The group `orders` has the password `own`, and its sentinels are down for a while. Returns whether a lock that is held at
/// its master gets a second holder: in a running session, and in one that opens meanwhile.
async fn second_holders(foreign_name: &str, foreign_password: &str) -> [bool; 2] {
    let (own, foreign) =
        tokio::join!(Group::start("orders", "own"), Group::start(foreign_name, foreign_password));
    let addresses = [&own.sentinels[0], &own.sentinels[1], &foreign.sentinels[0]];
    let urls = addresses.map(|sentinel| format!("redis://:own@{}/", sentinel.addr()));
    let builder = || Session::sentinel_builder(&urls, "redis://:own@orders/").unwrap();
    let lock = |session: &Session| mutex(session, "a", LockOptions::default());
    let _guard = lock(&session(&own.master.url()).await).acquire().await.unwrap();
    let is_refused = async |session| matches!(lock(session).try_acquire().await, Ok(None));
    let running = builder().connect_timeout(TIMEOUT).connect().await.unwrap();
    assert!(is_refused(&running).await);

    own.sentinels.iter().for_each(Server::kill);
    let opening = builder().connect_lazy().unwrap();
    let acquires = async |session| {
        let keep_trying = async {
            while !matches!(lock(session).try_acquire().await, Ok(Some(_))) {
                sleep(SECOND / 10).await;
            }
        };
        timeout(15 * SECOND, keep_trying).await.is_ok()
    };
    let have_acquired: [bool; 2] = tokio::join!(acquires(&running), acquires(&opening)).into();

    own.sentinels.iter().for_each(Server::restart);
    if have_acquired == [false; 2] {
        for session in [&running, &opening] {
            eventually(3 * TIMEOUT, "it uses its master", async || is_refused(session).await).await;
        }
    }
    have_acquired
}

#[tokio::test]
async fn same_name_and_password_give_two_holders() {
    assert_eq!(second_holders("orders", "own").await, [true; 2]);
}

#[tokio::test]
async fn own_master_name_keeps_sessions_in_their_group() {
    assert_eq!(second_holders("billing", "own").await, [false; 2]);
}

#[tokio::test]
async fn own_password_keeps_sessions_in_their_group() {
    assert_eq!(second_holders("orders", "other").await, [false; 2]);
}
