//! The table of the supervisor: each signal, in each state, in each setting.

use std::fs::File;
use std::os::unix::process::ExitStatusExt;

use futures_util::future::join_all;
use leasehold::{Mutex, MutexGuard, Session};
use leasehold_tests::scene::{queued, session};
use leasehold_tests::{Server, eventually};
use rustix::process::{Pid, Signal, kill_process};
use rustix_libc_wrappers::process::SignalExt;

use crate::PROGRAM;
use crate::pipe::Pipe;
use crate::running::{PATIENCE, Running};
use crate::terminal::{Setting, resize};

const SIGNALS: [(Signal, &str); 6] = [
    (Signal::HUP, "got HUP"),
    (Signal::INT, "got INT"),
    (Signal::QUIT, "got QUIT"),
    (Signal::TERM, "got TERM"),
    (Signal::USR1, "got USR1"),
    (Signal::USR2, "got USR2"),
];

/// The signals that end no process by default.
const HARMLESS: [Signal; 3] = [Signal::CONT, Signal::URG, Signal::WINCH];

/// It reports its signals and survives them, until its timer is killed. It also starts a daemon that ignores them.
/// Nothing is started after both are ready, because a shell may forget a signal that arrives meanwhile.
const SCRIPT: &str = r#"exec >>"$0"
    for name in HUP INT QUIT TERM USR1 USR2; do trap "echo got $name" $name; done
    deaf='trap "" HUP INT QUIT TERM USR1 USR2; echo "$0 $$ ready"; exec sleep 60'
    (setsid sh -c "$deaf" daemon &)
    sh -c "$deaf" timer &
    echo shell $$ ready
    while kill -0 $! 2>/dev/null; do wait $! 2>/dev/null; done
    exit 7"#;

struct Case<'a> {
    server: &'a Server,
    setting: Setting,
    signal: Signal,
    report: &'static str,
    name: String,
    lock: Mutex,
    pipe: Pipe,
}

/// Runs all cases of a state at the same time.
async fn for_each_case(test: impl AsyncFn(Case<'_>)) {
    let server = Server::start();
    let session: Session = session(&server.url()).await;
    let mut cases = Vec::new();
    for setting in Setting::ALL {
        for (signal, report) in SIGNALS {
            let name = format!("{setting:?}, {report}");
            let lock = Mutex::new(&session, &name).expect("a name");
            cases.push(test(Case {
                server: &server,
                setting,
                signal,
                report,
                name,
                lock,
                pipe: Pipe::new(),
            }));
        }
    }
    join_all(cases).await;
}

impl Case<'_> {
    fn start(&self, verb: &str, flags: &[&str]) -> (Running, File) {
        let (before, path) = ([PROGRAM, verb, &self.name], self.pipe.path());
        self.setting
            .start(&self.server.url(), &[&before, flags, &["sh", "-c", SCRIPT, &path]].concat())
    }

    fn is_stop(&self) -> bool {
        [Signal::TERM, Signal::INT].contains(&self.signal)
    }

    async fn has_waiters(&self, count: u64) {
        let waiters = async || self.lock.queue().await.expect("a reply").length == count;
        eventually(PATIENCE, &self.name, waiters).await;
    }

    /// Kills a process of the script.
    fn kill(&self, which: &str) {
        let line = self.pipe.heard.lines().find(|line| line.starts_with(which)).expect("its line");
        let pid = line.split(' ').nth(1).and_then(|pid| Pid::from_raw(pid.parse().ok()?));
        kill_process(pid.expect("a process"), Signal::KILL).expect("it is alive");
    }

    /// Waits for the lock, and checks that nothing of the command is left at that moment.
    async fn succeed(&mut self) -> MutexGuard {
        let guard = self.lock.acquire_within(PATIENCE).await.expect("the lock");
        assert!(self.pipe.is_closed(), "{}: a process is left", self.name);
        guard
    }
}

#[tokio::test]
async fn every_signal_ends_a_wait_as_under_flock() {
    for_each_case(async |mut case| {
        let _holder = case.lock.acquire().await.unwrap();
        let (mut waiter, _keys) = case.start("lock", &[]);
        case.has_waiters(1).await;
        waiter.signal(case.signal);
        let code = waiter.end().await.code();
        case.has_waiters(0).await;
        assert_eq!(case.pipe.count("ready"), 0, "{}", case.name);

        let file = case.pipe.path() + ".lock";
        let held = File::create(&file).unwrap();
        rustix::fs::flock(&held, rustix::fs::FlockOperation::LockExclusive).unwrap();
        let script = "ulimit -c 0; echo; exec flock \"$0\" true";
        let (mut flock, _keys) = case.setting.start("", &["sh", "-c", script, &file]);
        flock.hear().await;
        flock.signal(case.signal);
        assert_eq!(code, flock.end().await.signal().map(|signal| 128 + signal), "{}", case.name);
    })
    .await;
}

#[tokio::test]
async fn only_a_stop_ends_a_standby() {
    for_each_case(async |mut case| {
        let holder = case.lock.acquire().await.unwrap();
        let (mut standby, _keys) = case.start("lead", &[]);
        case.has_waiters(1).await;
        standby.signal(case.signal);
        if case.is_stop() {
            assert_eq!(standby.end().await.code(), Some(128 + case.signal.as_raw()));
            assert_eq!(case.pipe.count("ready"), 0, "{}", case.name);
        } else {
            holder.release().await.unwrap();
            case.pipe.hear_often("ready", 3).await;
        }
    })
    .await;
}

#[tokio::test]
async fn running_command_gets_every_signal_and_only_a_stop_ends_its_daemon() {
    for_each_case(async |mut case| {
        let (mut leader, _keys) = case.start("lead", &["--grace", "0.2"]);
        case.pipe.hear_often("ready", 3).await;
        leader.signal(case.signal);
        case.pipe.hear(case.report).await;
        assert!(case.lock.is_locked().await.unwrap());
        case.kill("timer");
        if case.is_stop() {
            drop(case.succeed().await);
        }
        assert_eq!(leader.end().await.code(), Some(7), "{}", case.name);
        assert_eq!(case.pipe.count("got"), 1, "{}", case.name);
        if !case.is_stop() {
            assert!(
                !case.pipe.is_closed() && !case.lock.is_locked().await.unwrap(),
                "{}",
                case.name
            );
            case.kill("daemon");
        }
    })
    .await;
}

#[tokio::test]
async fn draining_command_gets_every_signal_and_leaves_nothing() {
    for_each_case(async |mut case| {
        let (mut leader, _keys) = case.start("lead", &["--grace", "0.2"]);
        case.pipe.hear_often("ready", 3).await;
        leader.signal(Signal::TERM);
        case.pipe.hear("got TERM").await;
        leader.signal(case.signal);
        case.pipe.hear_often("got", 2).await;
        assert!(case.pipe.heard.trim().ends_with(case.report), "{}", case.pipe.heard);
        case.kill("timer");
        drop(case.succeed().await);
        assert_eq!(leader.end().await.code(), Some(7), "{}", case.name);
    })
    .await;
}

/// The command is warned after about 3 s, and killed 3 s later.
#[tokio::test]
async fn leader_that_loses_its_lock_starts_again_unless_it_was_stopped() {
    for_each_case(async |mut case| {
        let (mut leader, _keys) = case.start("lead", &["--max-hold", "6", "--grace", "3"]);
        case.pipe.hear_often("ready", 3).await;
        let mut next = Box::pin(case.lock.clone().acquire_within(PATIENCE));
        tokio::select! {
            _ = &mut next => panic!("{}: there was no warning", case.name),
            () = case.pipe.hear("got TERM") => {}
        }
        leader.signal(case.signal);
        let next = next.await.unwrap();
        assert!(case.pipe.is_closed(), "{}: a process is left", case.name);
        assert!(
            case.pipe.count("got") == 2 && case.pipe.heard.contains(case.report),
            "{}",
            case.name
        );
        next.release().await.unwrap();
        if case.is_stop() {
            assert_eq!(leader.end().await.code(), Some(79), "{}", case.name);
            assert_eq!(case.pipe.count("ready"), 3, "{}", case.name);
        } else {
            case.pipe.hear_often("ready", 6).await;
        }
    })
    .await;
}

/// Apache's image stops with WINCH, and systemd's with a real-time signal.
#[tokio::test]
async fn program_can_stop_on_any_signal() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let fatal =
        [Signal::ALARM, Signal::IO, Signal::POWER, Signal::PROF, Signal::VTALARM, Signal::XCPU];
    let real_time = [Signal::rt(3).unwrap(), Signal::rt_max()];
    let stop = async |setting: Setting, signal: Signal| {
        let (number, name) = (signal.as_raw(), format!("{setting:?}, {signal:?}"));
        let script = format!(
            "trap 'kill -9 $!; exit 7' {number}; (trap '' {number}; echo; exec sleep 100) & wait"
        );
        let words = [PROGRAM, "lead", &name, "sh", "-c", &script];
        let (mut leader, _keys) = setting.start(&server.url(), &words);
        leader.hear().await.unwrap();
        leader.signal(signal);
        assert_eq!(leader.end().await.code(), Some(7), "{name}");
        assert!(!Mutex::new(&session, &name).unwrap().is_locked().await.unwrap(), "{name}");
    };
    for setting in Setting::ALL {
        let signals = [&HARMLESS[..], &fatal, &real_time].concat();
        join_all(signals.into_iter().map(|signal| stop(setting, signal))).await;
    }
    stop(Setting::NoTerminal, Signal::TSTP).await;
}

#[tokio::test]
async fn harmless_signals_end_no_wait() {
    for verb in ["lock", "lead"] {
        let server = Server::start();
        let lock = Mutex::new(&session(&server.url()).await, "a").unwrap();
        let holder = lock.acquire().await.unwrap();
        let (mut waiter, keys) =
            Setting::Terminal.start(&server.url(), &[PROGRAM, verb, "a", "echo", "runs"]);
        queued(&server, "a", 1).await;
        resize(&keys);
        HARMLESS.into_iter().for_each(|signal| waiter.signal(signal));
        holder.release().await.unwrap();
        assert_eq!(waiter.hear().await.unwrap(), "runs");
        assert!(waiter.end().await.success());
    }
}

#[tokio::test]
async fn program_ignores_sigpipe_only_with_its_own_trap() {
    let server = Server::start();
    let wrapped =
        include_str!("../../README.md").split('`').find(|it| it.contains("trap ")).unwrap();
    let setup = "echo '#!/bin/sh\nkill -PIPE $$' >program; chmod +x program; trap '' PIPE";
    for (program, code) in [("./program", 141), (wrapped, 0)] {
        let script = format!("{setup}; leasehold lock a -- {program}");
        assert_eq!(crate::snippets::sh(&server.url(), &script).await.0, code, "{program}");
    }
}
