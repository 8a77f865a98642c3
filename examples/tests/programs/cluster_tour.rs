//! Runs the example `cluster_tour`, which starts its own servers. None of them may outlive it.

use std::io::{BufRead, BufReader, Read};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use leasehold_tests::{ClosedPort, eventually};
use rustix::process::{Pid, Signal, kill_process};

use crate::common;

/// How long the servers may take to exit on a busy machine.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
struct Ran {
    success: bool,
    stdout: String,
    stderr: String,
}

fn cluster_tour(arguments: &[&str]) -> Child {
    static CLOSED: LazyLock<ClosedPort> = LazyLock::new(ClosedPort::reserve);
    let mut command = Command::new(env!("CARGO_BIN_EXE_cluster_tour"));
    let (stdout, stderr) = (Stdio::piped(), Stdio::piped());
    // The program must not use an existing server.
    let command = command.args(arguments).env("REDIS_URL", CLOSED.url());
    command.stdout(stdout).stderr(stderr).spawn().expect("the program starts")
}

/// Waits until the program and its three servers have exited.
async fn end(mut tour: Child) -> Ran {
    let [mut stdout, mut stderr] = [String::new(), String::new()];
    tour.stdout.take().expect("a pipe").read_to_string(&mut stdout).expect("UTF-8");
    tour.stderr.take().expect("a pipe").read_to_string(&mut stderr).expect("UTF-8");
    let success = tour.wait().expect("a child process").success();
    servers_exit(&stdout).await;
    Ran { success, stdout, stderr }
}

/// Reads the output until it contains `text`.
fn read_to(tour: &mut Child, text: &str) -> String {
    let mut output = BufReader::new(tour.stdout.take().expect("a pipe"));
    let mut stdout = String::new();
    while !stdout.contains(text) {
        assert!(output.read_line(&mut stdout).expect("UTF-8") > 0, "no {text:?} in {stdout}");
    }
    stdout
}

async fn servers_exit(stdout: &str) {
    let ports = stdout.lines().filter_map(|line| {
        let (_, rest) = line.split_once(" at 127.0.0.1:")?;
        rest.split(' ').next()?.parse::<u16>().ok()
    });
    let ports: Vec<_> = ports.collect();
    assert_eq!(ports.len(), 3, "{stdout}");
    let gone =
        async || ports.iter().all(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err());
    eventually(EXIT_TIMEOUT, "the servers have exited", gone).await;
}

#[tokio::test]
async fn primitives_are_handed_over_by_their_nodes() {
    let ran = end(cluster_tour(&[])).await;
    assert!(ran.success, "{ran:?}");
    let stops = [
        ["\nmutex\n", "lh1:mutex:{order%3A42}\n", "acquired by 1 script, with token "],
        ["\nfair lock\n", "lh1:fair:{account%3A7}\n", "acquired by 1 script, with token "],
        ["\nread-write lock\n", "lh1:rwlock:{config}", "acquired by 1 script, with token "],
        ["\nsemaphore\n", "lh1:semaphore:{api-calls}\n", "acquired by 1 script\n"],
        ["\nlatch\n", "lh1:latch:{import}\n", "armed by 1 script; "],
        [
            "\nmulti-lock, one group\n",
            "lh1:mutex:{bank}=account%3A2",
            "acquired by 1 script, with ",
        ],
        ["\nmulti-lock, two slots\n", "lh1:mutex:{account%3A2}", "acquired by 2 scripts, with "],
        ["quorum lock: not shown", "keys that remain", "Every lock was on the node of its slot"],
    ];
    common::assert_in_order(&ran.stdout, stops.as_flattened());
    assert_eq!(slots_of(&ran.stdout, "{bank}=").len(), 1, "the group has one slot: {ran:?}");
    assert_eq!(
        slots_of(&ran.stdout, "{account%3A").len(),
        3,
        "each name has its own slot: {ran:?}"
    );
    assert_eq!(ran.stderr, "", "no progress bars without a terminal");
}

/// The slots of the keys that contain `part`.
fn slots_of(stdout: &str, part: &str) -> Vec<u16> {
    let lines = stdout.lines().filter(|line| line.contains(part));
    let slots =
        lines.filter_map(|line| line.split_once("slot ")?.1.split_once(':')?.0.trim().parse().ok());
    let mut slots: Vec<_> = slots.collect();
    slots.sort_unstable();
    slots.dedup();
    slots
}

#[tokio::test]
async fn session_for_one_node_misses_other_slots() {
    let ran = end(cluster_tour(&["--one-node"])).await;
    assert!(!ran.success, "{ran:?}");
    for words in [
        "order:1      refused, kind Server: redis replied with an error: MOVED 10090 127.0.0.1:",
        "order:3      acquired: node 1 has its slot",
        "two accounts refused, kind Server: redis replied with an error: MOVED",
    ] {
        assert!(ran.stdout.contains(words), "no {words:?}: {ran:?}");
    }
    assert!(ran.stderr.contains("5 of 6 names cannot be locked"), "{ran:?}");
}

/// The signal arrives while the program forms the cluster, because that takes the longest.
#[tokio::test]
async fn interrupted_run_stops_its_servers() {
    let mut tour = cluster_tour(&[]);
    let stdout = read_to(&mut tour, "node 3 at ");
    kill_process(Pid::from_child(&tour), Signal::INT).expect("it runs");
    let mut stderr = String::new();
    tour.stderr.take().expect("a pipe").read_to_string(&mut stderr).expect("UTF-8");
    assert!(!tour.wait().expect("a child process").success());
    assert_eq!(stderr, "cluster_tour: interrupted\n");
    servers_exit(&stdout).await;
}

#[tokio::test]
async fn killed_run_leaves_no_server() {
    let mut tour = cluster_tour(&[]);
    let stdout = read_to(&mut tour, "node 3 at ");
    tour.kill().expect("it runs");
    tour.wait().expect("a child process");
    servers_exit(&stdout).await;
}

#[test]
fn errors_are_explained() {
    let run = |command: &mut Command| {
        let output = command.output().expect("the program starts");
        (output.status.success(), String::from_utf8(output.stderr).expect("UTF-8"))
    };
    let tour = || Command::new(env!("CARGO_BIN_EXE_cluster_tour"));
    let (success, stderr) = run(tour().env("REDIS_SERVER_BIN", "no-such-server"));
    assert!(!success && stderr.contains("scripts/with-redis --find"), "{stderr}");
    let (success, stderr) = run(tour().env("REDIS_SERVER_BIN", "false"));
    assert!(!success && stderr.contains("a Redis server does not start"), "{stderr}");
    let (success, stderr) = run(tour().arg("--unknown"));
    assert!(!success && stderr.contains("usage: cluster_tour"), "{stderr}");
}
