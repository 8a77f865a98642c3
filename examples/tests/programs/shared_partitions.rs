//! The example `shared_partitions`, as real processes.

use std::collections::BTreeSet;

use leasehold_tests::scene::{TIMEOUT, keys_left};
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;

use crate::program::Program;

fn start(server: &Server) -> Program {
    Program::start(env!("CARGO_BIN_EXE_shared_partitions"), server, &[])
}

/// The partitions that a process has begun to consume, and has not saved since.
fn owned(printed: &str) -> BTreeSet<u32> {
    let mut owned = BTreeSet::new();
    for line in printed.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["consuming", partition, ..] => assert!(owned.insert(partition.parse().unwrap())),
            ["saved", partition] => assert!(owned.remove(&partition.parse().unwrap())),
            _ => {}
        }
    }
    owned
}

async fn until_shared_evenly(programs: &[Program]) {
    let is_even = async || {
        let shares = Vec::from_iter(programs.iter().map(|it| owned(&it.printed())));
        let least = 64 / programs.len();
        shares.iter().all(|it| (least..=least + 1).contains(&it.len()))
            && shares.iter().map(BTreeSet::len).sum::<usize>() == 64
            && BTreeSet::from_iter(shares.iter().flatten()).len() == 64
    };
    eventually(3 * TIMEOUT, "the partitions are shared evenly", is_even).await;
}

#[tokio::test]
async fn partitions_follow_the_members() {
    let server = Server::start();
    let mut programs = vec![start(&server)];
    until_shared_evenly(&programs).await;
    programs.extend([(); 6].map(|()| start(&server)));
    until_shared_evenly(&programs).await;
    for program in programs.split_off(3) {
        assert_eq!(owned(&program.stop(Signal::TERM).await), [].into(), "each position is saved");
    }
    until_shared_evenly(&programs).await;
    drop(programs.pop()); // a crash
    until_shared_evenly(&programs).await;
    for program in programs {
        assert_eq!(owned(&program.stop(Signal::INT).await), [].into());
    }
    // An idle semaphore keeps its limit.
    let is_free = async || keys_left(&server).await.iter().all(|it| it.contains("members"));
    eventually(TIMEOUT, "no partition is locked", is_free).await;
}

#[tokio::test]
async fn partitions_move_after_a_restart_and_a_signal_ends_an_outage() {
    let server = Server::start();
    let mut programs = vec![start(&server)];
    until_shared_evenly(&programs).await;
    server.kill();
    server.restart();
    programs.push(start(&server));
    until_shared_evenly(&programs).await;
    server.kill();
    for program in programs {
        program.signal(Signal::TERM);
        assert_eq!(owned(&program.exit().await.1), [].into());
    }
}
