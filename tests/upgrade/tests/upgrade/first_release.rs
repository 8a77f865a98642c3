//! The first release with the key layout `lh1`. It had neither roles nor jobs, and its owners could be any name.

use std::time::Duration;

use leasehold::{FairLock, Mutex, Owner, RwLock, Session};
use leasehold_tests::{Server, acl};

use crate::fleet::{Client, Fleet, PATIENCE, both_ways_with, rival};
use crate::locks::ADOPTABLE;
use crate::releases::Release;

#[tokio::test]
#[ignore = "needs older releases"]
async fn first_release_shares_locks_with_the_working_tree() {
    let release = Release::get("b6eb8b7");
    let test = async |fleet: &Fleet| {
        for kind in ADOPTABLE {
            let (mut a, mut b) = (fleet.a(kind).await, fleet.b(kind).await);
            let first = a.hold(&format!("acquire {kind}")).await;
            assert_eq!(b.ask(&format!("try {}", rival(kind))).await, "busy");
            b.send(&format!("acquire {}", rival(kind)));
            fleet.current(kind).await.sees_waiting(kind, &[&b]).await;
            fleet.set_clocks_back(Duration::from_secs(60));
            a.run("release").await;
            let second = b.granted().await;
            assert!(kind == "permits" || second.token > first.token, "{kind}");
            assert_eq!(a.ask(&format!("try {kind}")).await, "busy");
        }
    };
    both_ways_with(release, test).await;
}

#[tokio::test]
#[ignore = "needs older releases"]
async fn hold_of_a_named_owner_is_adopted() {
    let release = Release::get("b6eb8b7");
    let server = Server::start();
    let mut tokens = Vec::new();
    for kind in ["mutex", "fair", "write", "read"] {
        let mut old = Client::start(&release.client, &server.url(), kind).await;
        tokens.push(old.hold(&format!("acquire {kind} job-42")).await.token);
        old.run("detach").await;
    }
    acl::user_with(&server, "app", &release.rule.join(" ")).await;
    let builder = Session::builder(acl::url(&server, "app")).unwrap().prefix("app:");
    let session =
        builder.connect_timeout(PATIENCE).response_timeout(PATIENCE).connect().await.unwrap();
    let mutex = Mutex::new(&session, "mutex").unwrap();
    let fair = FairLock::new(&session, "fair").unwrap();
    let [written, read] = ["write", "read"].map(|name| RwLock::new(&session, name).unwrap());

    #[expect(deprecated, reason = "this is what it is kept for")]
    let [owner, other] = ["job-42", "job-43"].map(|name| Owner::parse(name).unwrap());
    assert!(mutex.adopt(&other).await.is_err());
    let guards = (
        mutex.adopt(&owner).await.unwrap(),
        fair.adopt(&owner).await.unwrap(),
        written.adopt_write(&owner).await.unwrap(),
        read.adopt_read(&owner).await.unwrap(),
    );
    let adopted = [guards.0.fencing_token(), guards.1.fencing_token(), guards.2.fencing_token()];
    assert_eq!(adopted.map(|token| token.get()), tokens[..3]);
    let inner = mutex.by(guards.0.owner()).try_acquire().await.unwrap().expect("a re-entry");
    inner.release().await.unwrap();

    guards.0.release().await.unwrap();
    guards.1.release().await.unwrap();
    guards.2.release().await.unwrap();
    guards.3.release().await.unwrap();
    assert!(!mutex.is_locked().await.unwrap() && !fair.is_locked().await.unwrap());
    assert!(!written.is_locked().await.unwrap() && !read.is_locked().await.unwrap());
}
