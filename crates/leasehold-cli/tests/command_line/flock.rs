//! What people expect from flock. Where it has an answer, it runs as the control.

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Instant;

use leasehold_tests::Server;
use leasehold_tests::scene::queued;
use rustix::process::{Pid, Signal, kill_process};

use crate::pipe::Pipe;
use crate::running::{PATIENCE, Running};
use crate::terminal::Setting;
use crate::{PROGRAM, ended, leasehold, read};

const AT_A_TERMINAL: [Setting; 2] = [Setting::Terminal, Setting::Redirected];

/// The words before the command: for flock, and for this program.
fn wrappers(file: &str) -> [Vec<&str>; 2] {
    [vec!["flock", file], vec![PROGRAM, "lock", "a"]]
}

#[tokio::test]
async fn prompt_can_be_answered() {
    let (server, file) = (Server::start(), tempfile::NamedTempFile::new().unwrap());
    for wrapper in wrappers(file.path().to_str().unwrap()) {
        for setting in AT_A_TERMINAL {
            let script = ["sh", "-c", "echo password?; read answer </dev/tty; echo $answer"];
            let (mut running, mut keys) =
                setting.start(&server.url(), &[&wrapper[..], &script].concat());
            assert_eq!(running.hear().await.unwrap(), "password?");
            keys.write_all(b"yes\n").unwrap();
            assert_eq!(running.hear().await.unwrap(), "yes", "{wrapper:?} {setting:?}");
            assert!(running.end().await.success());
        }
    }
}

#[tokio::test]
async fn ctrl_c_ends_the_calling_script() {
    let (server, file) = (Server::start(), tempfile::NamedTempFile::new().unwrap());
    for wrapper in wrappers(file.path().to_str().unwrap()) {
        for setting in AT_A_TERMINAL {
            let script =
                ["bash", "-c", "\"$@\" sh -c 'echo ready; exec sleep 60'; echo next step", "bash"];
            let (mut shell, mut keys) =
                setting.start(&server.url(), &[&script, &wrapper[..]].concat());
            assert_eq!(shell.hear().await.unwrap(), "ready");
            keys.write_all(b"\x03").unwrap();
            assert_eq!(shell.hear().await, None, "{wrapper:?} {setting:?}");
            assert_eq!(shell.end().await.signal(), Some(2));
        }
    }
}

/// `timeout` leaves the terminal's group, so only this program can pass the key on.
#[tokio::test]
async fn ctrl_c_ends_a_wait_and_a_command_in_another_group() {
    let server = Server::start();
    let words = [PROGRAM, "lock", "a", "timeout", "60", "sh", "-c", "echo ready; exec sleep 60"];
    let mut holder = Setting::Terminal.start(&server.url(), &words);
    assert_eq!(holder.0.hear().await.unwrap(), "ready");
    let waiter = Setting::Terminal.start(&server.url(), &words);
    queued(&server, "a", 1).await;
    for (mut running, mut keys) in [waiter, holder] {
        keys.write_all(b"\x03").unwrap();
        assert_eq!(running.hear().await, None);
        assert_eq!(running.end().await.signal(), Some(2));
    }
    assert_eq!(ended(&server, &["lock", "a", "-n", "true"]).0, 0);
}

#[tokio::test]
async fn command_that_handles_ctrl_c_gets_it_once_and_goes_on() {
    let server = Server::start();
    for setting in AT_A_TERMINAL {
        let script = "trap 'echo int' INT; trap 'exit 5' USR1; (trap '' USR1; echo ready; exec sleep 60) & while :; do wait; done";
        let words = [PROGRAM, "lock", "a", "bash", "-c", script];
        let (mut running, mut keys) = setting.start(&server.url(), &words);
        assert_eq!(running.hear().await.unwrap(), "ready");
        keys.write_all(b"\x03").unwrap();
        assert_eq!(running.hear().await.unwrap(), "int");
        running.signal(rustix::process::Signal::USR1);
        assert_eq!(running.hear().await, None);
        assert_eq!(running.end().await.code(), Some(5));
    }
}

/// Under load, the command can run long before this program learns that it has started.
#[tokio::test]
async fn ctrl_c_arrives_once_although_the_start_is_noticed_late() {
    let server = Server::start();
    let script = "trap 'echo int' INT; trap 'exit 5' USR1; (trap '' USR1; echo ready; exec sleep 60) & while :; do wait; done";
    let words = [PROGRAM, "lock", "a", "bash", "-c", script];
    let (mut running, mut keys) = Setting::Terminal.start(&server.url(), &words);
    #[expect(clippy::disallowed_methods, reason = "a test on real time")]
    let (pid, began) = (running.pid().as_raw_pid(), Instant::now());
    // This does not sleep, because the warden starts within milliseconds.
    let until = |file: String, text: &str| loop {
        let found = std::fs::read_to_string(format!("/proc/{file}")).unwrap();
        if found.contains(text) {
            return found;
        }
        assert!(began.elapsed() < PATIENCE, "no {text:?} in {file}");
    };
    let warden: i32 = until(format!("{pid}/task/{pid}/children"), " ").trim().parse().unwrap();
    until(format!("{warden}/cmdline"), "lock-warden");
    let warden = Pid::from_raw(warden).unwrap();
    kill_process(warden, Signal::STOP).unwrap();
    until(format!("{pid}/stat"), ") S ");
    running.signal(Signal::STOP);
    kill_process(warden, Signal::CONT).unwrap();

    assert_eq!(running.hear().await.unwrap(), "ready");
    keys.write_all(b"\x03").unwrap();
    assert_eq!(running.hear().await.unwrap(), "int");
    running.signal(Signal::USR1);
    running.signal(Signal::CONT);
    assert_eq!(running.hear().await, None);
    assert_eq!(running.end().await.code(), Some(5));
}

#[tokio::test]
async fn background_processes_and_open_files_are_left_alone() {
    let server = Server::start();
    for control in [true, false] {
        let mut pipe = Pipe::new();
        let (path, file) = (pipe.path(), pipe.path() + ".lock");
        let outer = ["sh", "-c", "exec \"$@\" 7>\"$0\"", &path];
        let inner = [
            "sh",
            "-c",
            "(while [ -p \"$0\" ]; do echo alive >&7; sleep 0.1; done &) >/dev/null",
            &path,
        ];
        let words = [&outer, &wrappers(&file)[usize::from(!control)][..], &inner].concat();
        assert!(Setting::NoTerminal.start(&server.url(), &words).0.end().await.success());
        let before = pipe.count("alive");
        pipe.hear_often("alive", before + 2).await;
    }
}

#[tokio::test]
async fn flags_of_flock_work() {
    let server = Server::start();
    for flags in [&["-w", "5"][..], &["-w0.5"], &["--timeout", "5"], &["-xn"], &["--nb", "-E", "1"]]
    {
        for words in [[flags, &["a"]].concat(), [&["a"], flags].concat()] {
            let (code, out, said) = ended(
                &server,
                &[&["lock"], &*words, &["printf", "%s ", "-n", "--", "-w"]].concat(),
            );
            assert_eq!((code, &*out), (0, "-n -- -w "), "{words:?}: {said}");
        }
    }
    assert_eq!(
        ended(&server, &["lock", "a", "-c", "echo $LEASEHOLD_KEY | tr a b; exit 3"]).1,
        "b\n"
    );
    assert_eq!(ended(&server, &["lock", "a", "sh", "-c", "exit 3"]).0, 3);

    let mut holder =
        Running::start(&mut leasehold(&server.url(), &["lock", "a", "-c", "echo; exec sleep 60"]));
    holder.hear().await;
    let (code, _, said) = ended(&server, &["lock", "a", "-w", "0.05", "true"]);
    assert!(code == 75 && said.contains("ms;"), "{said}");
    let silent = ended(&server, &["lock", "a", "-n", "-E", "0", "echo", "started"]);
    assert_eq!(silent, (0, String::new(), String::new()), "cron would send a mail");
}

#[test]
fn lines_from_crontabs_run_as_under_flock() {
    let (server, folder) = (Server::start(), tempfile::tempdir().unwrap());
    for (line, says) in [
        ("-xn -o ./a.lock echo ran", ""),
        ("--wait 5 --close ./a.lock echo ran", ""),
        ("-no ./a.lock -c 'echo ran'", ""),
        ("--verbose -n ./a.lock echo ran", "seconds\nleasehold: executing echo\n"),
    ] {
        let run = |wrapper: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("{wrapper} {line}"), PROGRAM]).current_dir(&folder);
            read(&shell.env("REDIS_URL", server.url()).output().unwrap())
        };
        assert!(run("flock").1.contains("ran\n"), "{line}");
        let (code, out, said) = run("\"$0\" lock");
        assert_eq!((code, &*out), (0, "ran\n"), "{line}: {said}");
        assert!(said.ends_with(says) && said.is_empty() == says.is_empty(), "{line}: {said}");
    }
}

#[test]
fn script_without_an_interpreter_needs_a_shell() {
    let (server, folder) = (Server::start(), tempfile::tempdir().unwrap());
    let script = format!("{}/job", folder.path().display());
    // Another process writes it, because a child of this one could inherit the open file and keep it busy.
    let write = ["-c", "echo 'exit 3' >\"$0\"; chmod +x \"$0\"", &script];
    assert!(Command::new("sh").args(write).status().unwrap().success());
    assert_eq!(ended(&server, &["lock", "a", &script]).0, 126);
    assert_eq!(ended(&server, &["lock", "a", "-c", &script]).0, 3);
}

#[test]
fn errors_name_the_flag() {
    let server = Server::start();
    let label = "x".repeat(129);
    for (flags, expected) in [
        (&["-s"][..], "--kind read here, and --kind write"),
        (&["-F"], "has to stay to renew the lock"),
        (&["--no-fork"], "has to stay to renew the lock"),
        (&["--ttl", "25h"], "--ttl must be 1 ms to 24 h"),
        (&["--ttl", "9", "--max-hold", "3"], "--ttl must be at most --max-hold"),
        (&["--at-least", "9", "--max-hold", "3"], "--at-least must be at most --max-hold"),
        (&["--max-hold", "8d"], "--max-hold must be"),
        (&["--max-hold", "0"], "--max-hold must be"),
        (&["--grace", "3", "--max-hold", "4"], "half of --max-hold"),
        (&["--label", &label], "--label must be"),
        (&["--connect-timeout", "2m"], "--connect-timeout must be"),
        (&["--prefix", "{"], "--prefix must be"),
        (&["redis://:secret@host"], "belongs after --url"),
    ] {
        let (code, _, said) = ended(&server, &[&["lock", "a"], flags, &["true"]].concat());
        assert!(code == 64 && said.contains(expected) && !said.contains("secret"), "{said}");
    }
    assert!(
        ended(&server, &["latch", "arm", "a", "1", "--expires", "8d"]).2.contains("--expires must")
    );
    for flags in [["--max-hold", "10"], ["--grace", "1m"]] {
        assert_eq!(
            ended(&server, &[&["lock", "a"], &flags[..], &["true"]].concat()).0,
            0,
            "{flags:?}"
        );
    }
    let (code, _, said) = ended(&server, &["lock", "a", "-w", "1M", "true"]);
    assert!(code == 64 && said.contains("would be months"), "{said}");
}
