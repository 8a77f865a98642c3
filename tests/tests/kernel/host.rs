//! The namespaces of a test, and its firewall.

use std::env;
use std::process::Command;

use tempfile::NamedTempFile;

/// Set for the process that runs inside the namespaces.
const INSIDE: &str = "LEASEHOLD_IN_NAMESPACE";

/// Proves that the test runs in its own namespaces, so that it may change the firewall and the mounts.
pub(crate) struct Host(());

/// Starts the calling test again in new namespaces, and runs `test` there.
pub(crate) fn isolated(test: impl AsyncFnOnce(&Host)) {
    if env::var_os(INSIDE).is_some() {
        assert_eq!(run(Command::new("ip").args(["link", "show", "up"])), "", "no new namespace");
        run(Command::new("ip").args(["link", "set", "lo", "up"]));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        return runtime.block_on(test(&Host(())));
    }
    let mut again = Command::new("unshare");
    again.args(["--map-root-user", "--net", "--mount"]).arg(env::current_exe().unwrap());
    again.args(["--exact", std::thread::current().name().unwrap()]).env(INSIDE, "1");
    again.env("PATH", env::var("PATH").unwrap() + ":/usr/sbin:/sbin");
    assert!(run(&mut again).contains(" 1 passed"));
}

impl Host {
    /// Drops the packets that match, where they arrive. So their sender notices nothing.
    pub(crate) fn drop_packets(&self, matching: &str) {
        let chain =
            format!("chain in {{ type filter hook input priority 0; {matching} counter drop; }}");
        run(Command::new("nft").arg(format!("table inet faults {{ {chain}; }}")));
    }

    /// Ends the loss, which must have hit a packet.
    pub(crate) fn heal(&self) {
        let rules = run(Command::new("nft").arg("list table inet faults"));
        assert!(!rules.contains("packets 0 "), "{rules}");
        run(Command::new("nft").arg("delete table inet faults"));
    }

    pub(crate) fn replace_file(&self, path: &str, text: &str) {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        run(Command::new("mount").arg("--bind").arg(file.path()).arg(path));
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {printed}");
    printed
}
