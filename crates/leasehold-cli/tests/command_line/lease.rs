//! No command runs without its lock, whatever happens to this program, the network or the lock.

use std::fs::File;

use leasehold::{Any, Guard, LockOptions, Mutex};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::scene::{mutex, session};
use leasehold_tests::{FaultProxy, Server, eventually};
use rustix::process::Signal;
use tokio::task::JoinHandle;

use crate::pipe::Pipe;
use crate::running::{PATIENCE, Running};
use crate::{ended, leasehold};

/// Its second process ignores warnings, and is an orphan in a session of its own. Both have a pipe that nobody else
/// has, and end when its file is gone.
const TWO_PROCESSES: &str = "exec >\"$0\"; trap \"echo warned; $1\" TERM
    (trap '' TERM; setsid sh -c 'echo ready; while [ -p \"$0\" ]; do sleep 0.1; done' \"$0\" &)
    while [ -p \"$0\" ]; do sleep 0.1; done";

const PAUSED: &str = "this process was paused for too much of the lease (--ttl)";

/// A command under the lock `a`, and somebody else who waits for that lock.
struct Scene {
    server: Server,
    running: Running,
    command: Pipe,
    /// The standard error of this program.
    said: Pipe,
    lock: Mutex,
    next: JoinHandle<Guard<Any>>,
}

/// The first process of the command does `when_warned`.
async fn scene(server: Server, url: &str, when_warned: &str) -> Scene {
    let mut command = Pipe::new();
    let path = command.path();
    let script = ["--", "sh", "-c", TWO_PROCESSES, &path, when_warned];
    let arguments = [&["lock", "a", "--ttl", "6s"], &script[..]].concat();
    let (running, said) = start_with_messages(url, &arguments);
    command.hear("ready").await;
    let session = session(&server.url()).await;
    let lock = mutex(&session, "a", LockOptions::default());
    let next = Kind::Mutex.lock(&session, "a", LockOptions::default()).waiter(1).await;
    Scene { server, running, command, said, lock, next }
}

fn start_with_messages(url: &str, arguments: &[&str]) -> (Running, Pipe) {
    let said = Pipe::new();
    let pipe = File::create(said.path()).expect("the pipe");
    (Running::start(leasehold(url, arguments).stderr(pipe)), said)
}

#[tokio::test]
async fn command_is_warned_and_killed_before_its_lease_ends() {
    for when_warned in [":", "exit"] {
        let server = Server::start();
        let proxy = FaultProxy::to(&server);
        let mut scene = scene(server, proxy.url(), when_warned).await;
        proxy.black_hole(true);
        scene.command.hear("warned").await;
        assert!(scene.lock.is_locked().await.unwrap(), "the lease is still valid");
        let next = scene.next.await.unwrap();
        assert!(scene.command.is_closed(), "all of its processes are dead");
        assert_eq!(scene.running.wait().code(), Some(79));
        next.release().await.expect("still held");
        scene.said.hear("the lease cannot be renewed").await;
        for other_cause in ["--max-hold", PAUSED] {
            assert_eq!(scene.said.count(other_cause), 0, "{}", scene.said.heard);
        }
    }
}

#[tokio::test]
async fn command_dies_with_a_killed_program() {
    let server = Server::start();
    let url = server.url();
    let mut scene = scene(server, &url, ":").await;
    scene.running.signal(Signal::KILL);
    eventually(PATIENCE, "the command is dead", async || scene.command.is_closed()).await;
    assert!(scene.lock.is_locked().await.unwrap(), "long before the lease ends");
}

#[tokio::test]
async fn command_of_a_frozen_program_dies_before_its_lease_ends() {
    let server = Server::start();
    let url = server.url();
    let mut scene = scene(server, &url, ":").await;
    scene.running.signal(Signal::STOP);
    let next = scene.next.await.unwrap();
    assert!(scene.command.is_closed(), "all of its processes are dead");
    scene.running.signal(Signal::CONT);
    assert_eq!(scene.running.wait().code(), Some(79));
    next.release().await.expect("still held");
}

/// The pause lasts until the warden has killed the command, or until somebody else has the lock.
#[tokio::test]
async fn pause_is_named_as_the_cause_of_a_kill() {
    let pause = async |outlasts_lease: bool| {
        let server = Server::start();
        let url = server.url();
        let mut scene = scene(server, &url, ":").await;
        scene.running.signal(Signal::STOP);
        eventually(PATIENCE, "the command is dead", async || scene.command.is_closed()).await;
        if outlasts_lease {
            drop(scene.next.await.unwrap());
        }
        scene.running.signal(Signal::CONT);
        assert_eq!(scene.running.end().await.code(), Some(79));
        assert_eq!(scene.said.count(PAUSED), 1, "{}", scene.said.heard);
    };
    tokio::join!(pause(false), pause(true));
}

/// Nothing comes before the kill here, just as after a pause.
#[tokio::test]
async fn outage_without_a_grace_is_not_called_a_pause() {
    let server = Server::start();
    let words = ["lock", "a", "--ttl", "3s", "--grace", "0s", "-c", "echo; exec sleep 1000"];
    let (mut running, mut said) = start_with_messages(&server.url(), &words);
    running.hear().await.unwrap();
    server.kill();
    assert_eq!(running.end().await.code(), Some(79));
    assert_eq!(said.count(PAUSED), 0, "{}", said.heard);
}

#[tokio::test]
async fn command_dies_when_its_lock_is_taken_away() {
    let server = Server::start();
    let url = server.url();
    let mut scene = scene(server, &url, ":").await;
    let (code, said, _) = ended(&scene.server, &["force-release", "a", "--all"]);
    assert!(code == 0 && said.contains("sh on "), "{said}");
    assert_eq!(scene.running.wait().code(), Some(79));
    assert!(scene.command.is_closed(), "all of its processes are dead");
    scene.next.await.unwrap().release().await.expect("still held");
    assert_eq!(scene.said.count(PAUSED), 0, "{}", scene.said.heard);
}

#[test]
fn command_is_stopped_after_max_hold() {
    let server = Server::start();
    let limit = ["lock", "a", "--ttl", "6s", "--max-hold", "6s", "--lost-exit-code", "9"];
    let (code, _, said) = ended(&server, &[&limit[..], &["--", "sleep", "1000"]].concat());
    assert!(code == 9 && said.contains("--max-hold is almost over"), "{said}");
}

#[tokio::test]
async fn max_hold_that_ends_during_a_pause_is_named() {
    let server = Server::start();
    let limit = ["lock", "a", "--ttl", "6s", "--max-hold", "6s", "-c"];
    let script = ["trap '' TERM; echo; exec sleep 1000"];
    let (mut running, mut said) =
        start_with_messages(&server.url(), &[&limit[..], &script].concat());
    running.hear().await.unwrap();
    running.signal(Signal::STOP);
    let lock = mutex(&session(&server.url()).await, "a", LockOptions::default());
    let _next = lock.acquire_within(PATIENCE).await.unwrap();
    running.signal(Signal::CONT);
    assert_eq!(running.end().await.code(), Some(79));
    assert_eq!(said.count("for as long as --max-hold allows"), 1, "{}", said.heard);
}

#[test]
fn max_hold_can_be_forever() {
    let server = Server::start();
    for verb in ["lead", "lock"] {
        let words = [verb, "a", "--max-hold", "forever", "-c", "echo $LEASEHOLD_TTL_MS"];
        assert_eq!(ended(&server, &words), (0, "30000\n".into(), String::new()));
    }
}

#[tokio::test]
async fn leader_starts_again_in_its_next_term() {
    let server = Server::start();
    let script = "echo $LEASEHOLD_FENCE; exec sleep 1000";
    let mut leader =
        Running::start(&mut leasehold(&server.url(), &["lead", "a", "--", "sh", "-c", script]));
    let mut last = 0;
    for _ in 0..3 {
        let token = leader.hear().await.unwrap().parse::<u64>().unwrap();
        assert!(token > last, "{token} after {last}");
        last = token;
        assert_eq!(ended(&server, &["force-release", "a", "--all"]).0, 0);
    }
    leader.hear().await.unwrap();
    leader.signal(Signal::TERM);
    assert_eq!(leader.wait().code(), Some(128 + 15));
}

/// A lock that is handed over begins with the grant lease of 10 s. A free one has its whole lease, so it needs no renewal.
#[tokio::test]
async fn only_a_lock_that_was_handed_over_is_extended_at_once() {
    let server = Server::start();
    assert_eq!(ended(&server, &["lock", "a", "--", "true"]).0, 0);
    assert_eq!(server.command_calls().await.of(&["zremrangebyrank"]), 0, "no renewal");

    let session = session(&server.url()).await;
    let lock = mutex(&session, "a", LockOptions::default());
    let guard = lock.acquire().await.unwrap();
    let mut command = Pipe::new();
    let script = ["sh", "-c", "echo ready >\"$0\"; sleep 60", &command.path()];
    let arguments = [&["lock", "a", "--ttl", "60s", "--"], &script[..]].concat();
    let _running = Running::start(&mut leasehold(&server.url(), &arguments));
    eventually(PATIENCE, "it waits", async || {
        server.keys().await.iter().any(|it| it.ends_with(b":queue"))
    })
    .await;
    guard.release().await.unwrap();
    command.hear("ready").await;
    let mut ask = redis::cmd("PTTL");
    let left_ms: u64 =
        ask.arg("lh1:mutex:{a}").query_async(&mut server.connection().await).await.unwrap();
    assert!(left_ms > 30_000, "{left_ms}");
}
