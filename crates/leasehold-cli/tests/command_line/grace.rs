//! The command at a Redis that restarts.

use std::time::Duration;

use leasehold_tests::Server;
use leasehold_tests::scene::TIMEOUT;

use crate::{leasehold, read};

async fn has_marker(server: &Server) -> bool {
    let exists = redis::cmd("EXISTS").arg("lh1:grace:{0}").clone();
    exists.query_async(&mut server.connection().await).await.expect("a reply")
}

#[tokio::test]
async fn program_keeps_its_lock_through_a_restart() {
    let server = Server::start();
    let mut holder = leasehold(&server.url(), &["lock", "a", "--", "sleep", "6"]).spawn().unwrap();
    leasehold_tests::eventually(TIMEOUT, "it holds the lock", async || server.dbsize().await > 0)
        .await;
    server.kill();
    server.restart();
    tokio::time::sleep(Duration::from_millis(500)).await;
    let (code, ..) =
        read(&leasehold(&server.url(), &["lock", "a", "-n", "true"]).output().unwrap());
    assert_ne!(code, 0, "the lock is still taken after the grace");
    assert!(holder.wait().unwrap().success());
}

#[tokio::test]
async fn only_commands_that_write_take_part_in_a_grace() {
    let server = Server::start();
    for (arguments, variable, takes_part) in [
        (&["ls"][..], "false", false),
        (&["lock", "a", "--accept-data-loss", "true"], "false", false),
        (&["lock", "a", "true"], "true", false),
        (&["lock", "a", "true"], "false", true),
    ] {
        let mut command = leasehold(&server.url(), arguments);
        assert_eq!(
            read(&command.env("LEASEHOLD_ACCEPT_DATA_LOSS", variable).output().unwrap()).0,
            0
        );
        assert_eq!(has_marker(&server).await, takes_part, "{arguments:?}, {variable}");
    }
}
