//! Processes that fork while they have sessions. `forking_worker` does that, because a test has other threads.

use std::process::Command;

use leasehold_tests::Server;

/// The lines that the program and its children print in this case.
fn output_of(case: &str) -> Vec<String> {
    let servers = [Server::start(), Server::start(), Server::start()];
    let mut program = Command::new(env!("CARGO_BIN_EXE_forking_worker"));
    let output = program.arg(case).args(servers.iter().map(Server::url)).output();
    let output = output.expect("the program");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

/// With the same owner, or the same id from an inherited session, the second child would enter the hold of the first.
#[test]
fn children_get_different_owners_and_exclude_each_other() {
    let lines = output_of("compete");
    let children: Vec<_> = lines.iter().filter_map(|line| line.split_once(' ')).collect();
    assert!(
        matches!(children[..], [(one, "true false"), (two, "false false")] if one != two),
        "{lines:?}"
    );
}

#[test]
fn inherited_session_refuses_calls_with_the_remedy() {
    let errors = output_of("call");
    assert_eq!(errors.len(), 19, "{errors:#?}");
    assert!(errors.iter().all(|error| error.contains("open a new session")), "{errors:#?}");
}

#[test]
fn dropping_inherited_guards_neither_hangs_nor_releases() {
    assert_eq!(output_of("drop"), [""; 0]);
}

#[test]
fn dropping_inherited_passing_permits_neither_hangs_nor_releases() {
    assert_eq!(output_of("permits"), [""; 0]);
}

#[test]
fn child_gets_its_events_while_the_parent_stalls() {
    let events = output_of("stalled");
    assert!(matches!(&events[..], [event] if event.contains("lock lost")), "{events:?}");
}
