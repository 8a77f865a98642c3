//! Without `/proc`, as on macOS or in a chroot. The tests hide it in a mount namespace of their own.

use std::process::Command;

use leasehold_tests::Server;
use rustix::process::Signal;

use crate::running::Running;
use crate::terminal::Setting;
use crate::{PROGRAM, ended, read};

const HIDE: [&str; 6] = [
    "unshare",
    "-rm",
    "sh",
    "-c",
    "mount -t tmpfs none /proc && unset HOSTNAME && exec \"$@\"",
    "sh",
];

/// Starts a holder, whose command exits with 8 on HUP and with 7 on USR1.
async fn holder(server: &Server, wrapper: &str) -> Running {
    let trial = Command::new(HIDE[0]).args(&HIDE[1..]).arg("true").output();
    assert!(trial.is_ok_and(|it| it.status.success()), "this user cannot create a mount namespace");
    let script = "trap 'kill -9 $!; exit 8' HUP; trap 'kill -9 $!; exit 7' USR1; \
        (trap '' HUP USR1; echo; exec sleep 60) & wait";
    let words = [&HIDE[..], &[wrapper, PROGRAM, "lock", "a", "sh", "-c", script]].concat();
    let (mut running, _keys) = Setting::NoTerminal.start(&server.url(), &words);
    running.hear().await.expect("the command starts");
    running
}

#[tokio::test]
#[ignore = "needs a mount namespace"]
async fn nohup_protects_the_job() {
    let server = Server::start();
    let mut exposed = holder(&server, "env").await;
    exposed.signal(Signal::HUP);
    assert_eq!(exposed.end().await.code(), Some(8));

    let mut protected = holder(&server, "nohup").await;
    protected.signal(Signal::HUP);
    protected.signal(Signal::USR1);
    assert_eq!(protected.end().await.code(), Some(7));
}

#[tokio::test]
#[ignore = "needs a mount namespace"]
async fn holder_has_a_host_name() {
    let server = Server::start();
    let _running = holder(&server, "env").await;
    let host = read(&Command::new("uname").arg("-n").output().unwrap()).1;
    let listed: serde_json::Value =
        serde_json::from_str(&ended(&server, &["ls", "-o", "json"]).1).unwrap();
    assert_eq!(listed["locks"][0]["holders"][0]["host"], host.trim());
}
