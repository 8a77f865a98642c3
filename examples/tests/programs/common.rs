//! Functions that run an example and check its end.

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use leasehold_tests::{ClosedPort, Server, eventually};

/// The result of a program that has exited.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) success: bool,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs a program with its own Redis server. Afterwards, no lock may be held there.
pub(crate) async fn run(program: &str, arguments: &[&str]) -> Ran {
    let server = Server::start();
    let mut command = Command::new(program);
    let ran = ran(command.args(arguments).env("REDIS_URL", server.url()).output());
    nothing_is_held(&server).await;
    ran
}

/// Runs a program and sends it SIGINT, as Ctrl-C does, when it has written `text`.
pub(crate) async fn interrupt_at(program: &str, text: &str) -> Ran {
    use std::io::{BufRead, BufReader, Read};
    let server = Server::start();
    let mut command = Command::new(program);
    let (stdout, stderr) = (Stdio::piped(), Stdio::piped());
    let child = command.env("REDIS_URL", server.url()).stdout(stdout).stderr(stderr).spawn();
    let mut child = child.expect("the program starts");
    let mut output = BufReader::new(child.stdout.take().expect("a pipe"));
    let mut stdout = String::new();
    while !stdout.contains(text) {
        assert!(output.read_line(&mut stdout).expect("UTF-8") > 0, "no {text:?} in {stdout}");
    }
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("it runs");
    output.read_to_string(&mut stdout).expect("UTF-8");
    let ran = Ran { stdout, ..ran(child.wait_with_output()) };
    // Each session has released its locks, so there is no need to wait for leases.
    assert!(is_clean(&server).await, "{:?}", server.keys().await);
    ran
}

/// Checks the messages for a missing address, an unreachable server and a wrong argument.
pub(crate) fn assert_errors_explain(program: &str) {
    let no_address = ran(Command::new(program).env_remove("REDIS_URL").output());
    let wanted = "scripts/with-redis";
    assert!(!no_address.success && no_address.stderr.contains(wanted), "{no_address:?}");
    let closed = ClosedPort::reserve();
    let no_server = ran(Command::new(program).env("REDIS_URL", closed.url()).output());
    let wanted = "redis is unreachable";
    assert!(!no_server.success && no_server.stderr.contains(wanted), "{no_server:?}");
    let wrong_argument = ran(Command::new(program).arg("--unknown").output());
    let wanted = "usage: ";
    assert!(
        !wrong_argument.success && wrong_argument.stderr.contains(wanted),
        "{wrong_argument:?}"
    );
}

fn ran(output: std::io::Result<Output>) -> Ran {
    let Output { status, stdout, stderr } = output.expect("the program starts");
    let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).expect("UTF-8"));
    Ran { success: status.success(), stdout, stderr }
}

/// I20. The locks and queue entries of a killed process expire after a while.
async fn nothing_is_held(server: &Server) {
    let within = Duration::from_secs(20);
    eventually(within, "holds and queues are gone", async || is_clean(server).await).await;
}

/// Whether nobody holds a lock or waits for one.
async fn is_clean(server: &Server) -> bool {
    let mut connection = server.connection().await;
    for key in server.keys().await {
        // A semaphore's key also stores its limit, so it remains. Its member `#u` is the number of used permits.
        let used = if key.starts_with(b"lh1:semaphore:") && key.ends_with(b"}") {
            let mut query = leasehold::redis::cmd("ZSCORE");
            query.arg(&key).arg("#u").query_async(&mut connection).await.expect("a number")
        } else if key.starts_with(b"lh1:semaphore:") && key.ends_with(b":notes") {
            // The fields that begin with `#` say where the limit comes from.
            let mut query = leasehold::redis::cmd("HKEYS");
            let fields: Vec<String> =
                query.arg(&key).query_async(&mut connection).await.expect("fields");
            u64::from(fields.iter().any(|field| !field.starts_with('#')))
        } else {
            u64::from(!may_remain(&key))
        };
        if used > 0 {
            return false;
        }
    }
    true
}

/// Whether the key is meant to outlive its lock: fencing tokens, marks of cancelled calls, and latches.
fn may_remain(key: &[u8]) -> bool {
    let is = |suffix: &[u8]| key.ends_with(suffix);
    is(b":token") || is(b":gone") || (key.starts_with(b"lh1:latch:") && !is(b":waiters"))
}

/// Checks that `text` contains all `parts`, in this order.
pub(crate) fn assert_in_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        let at = rest.find(part);
        rest = &rest[at.unwrap_or_else(|| panic!("no {part:?} in its place: {text}"))..];
    }
}
