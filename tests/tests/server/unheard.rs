//! Losses and lasting errors go to standard error, unless somebody listens.

use std::process::Command;

use leasehold_tests::Server;

fn standard_error(listener: &str) -> String {
    let server = Server::start();
    let output =
        Command::new(env!("CARGO_BIN_EXE_unheard_worker")).args([listener, &server.url()]).output();
    let output = output.expect("the program");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{said}");
    said
}

#[test]
fn errors_and_losses_are_written_at_a_bounded_rate() {
    let said = standard_error("none");
    for text in ["\"role\"", "\"job\"", "\"queue\"", "lock lost"] {
        assert!(said.contains(text), "{text}: {said}");
    }
    assert_eq!(said.lines().count(), 10, "{said}");
}

#[test]
fn callbacks_take_them() {
    assert_eq!(standard_error("callbacks"), "");
}
