//! The command `leasehold`, with real commands and a real server. These tests need Linux and its tools.

#![cfg(target_os = "linux")]

mod child;
mod connection;
mod crowds;
mod durability;
mod fan_in;
mod flock;
mod grace;
mod held;
mod job_queue;
mod lease;
mod listing;
mod mistakes;
mod nesting;
mod operators;
mod partitions;
mod pasted;
mod pipe;
mod queue_costs;
mod queue_guide;
mod repair;
mod resharding;
mod running;
mod settings;
mod signals;
mod snippets;
mod supervision;
mod terminal;
mod variables;
mod without_proc;

use std::process::{Command, Output};

use leasehold_tests::Server;

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasehold");

/// The program, for this server. Nothing of the test's own environment reaches it.
fn leasehold(url: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    for (variable, _) in std::env::vars_os() {
        if variable.to_string_lossy().starts_with("LEASEHOLD_") {
            command.env_remove(variable);
        }
    }
    command.env("REDIS_URL", url).args(arguments);
    command
}

/// Exit code, standard output and standard error of the program, after it has ended.
fn ended(server: &Server, arguments: &[&str]) -> (i32, String, String) {
    read(&leasehold(&server.url(), arguments).output().expect("the program"))
}

fn read(output: &Output) -> (i32, String, String) {
    let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it).into());
    (output.status.code().expect("an exit code"), out, err)
}
