//! The supervisor beside its command: other process groups, orphans, lost wardens, and readers that don't read.

use std::io::Write;
use std::process::Stdio;

use leasehold::{LockOptions, Mutex};
use leasehold_tests::scene::{mutex, queued, run_command, session};
use leasehold_tests::{Server, eventually};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::pipe::Pipe;
use crate::running::{PATIENCE, Running};
use crate::terminal::Setting;
use crate::{PROGRAM, ended, leasehold};

async fn lock(server: &Server) -> Mutex {
    mutex(&session(&server.url()).await, "a", LockOptions::default())
}

/// The id and the name of each child of a process.
fn children(parent: Pid) -> Vec<(Pid, String)> {
    let child = |entry: std::fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        (fields.split(' ').nth(1)?.parse() == Ok(parent.as_raw_pid()))
            .then(|| (pid, name.to_owned()))
    };
    std::fs::read_dir("/proc").expect("procfs").flatten().filter_map(child).collect()
}

fn child_names(parent: Pid) -> Vec<String> {
    children(parent).into_iter().map(|(_, name)| name).collect()
}

fn warden_of(parent: Pid) -> Pid {
    children(parent).into_iter().find(|(_, name)| name == "lock-warden").expect("a warden").0
}

#[tokio::test]
async fn other_groups_die_when_the_whole_job_is_killed() {
    for setting in Setting::ALL {
        let server = Server::start();
        let words =
            [PROGRAM, "lock", "a", "timeout", "60", "sh", "-c", "trap '' HUP; echo; sleep 60"];
        let (mut running, _keys) = setting.start(&server.url(), &words);
        running.hear().await.unwrap();
        let warden = warden_of(running.pid());
        let has_left = async || rustix::process::getpgid(Some(warden)) != Ok(running.pid());
        eventually(PATIENCE, "the warden has its own group", has_left).await;
        kill_process_group(running.pid(), Signal::KILL).unwrap();
        assert_eq!(running.hear().await, None);
        assert!(lock(&server).await.is_locked().await.unwrap(), "long before the lease ends");
    }
}

#[tokio::test]
async fn service_behind_a_start_script_ends_in_good_order() {
    for setting in Setting::ALL {
        let (server, mut pipe) = (Server::start(), Pipe::new());
        let service =
            "trap 'sleep 0.3 && echo stopped; exit' TERM; (echo ready; exec sleep 60) & wait";
        let script = "sh -c \"$1\" >\"$0\"; echo the script goes on";
        let words =
            [PROGRAM, "lead", "a", "--grace", "2", "sh", "-c", script, &pipe.path(), service];
        let (mut running, _keys) = setting.start(&server.url(), &words);
        pipe.hear("ready").await;
        running.signal(Signal::TERM);
        let _next = lock(&server).await.acquire_within(PATIENCE).await.unwrap();
        assert!(
            pipe.is_closed() && pipe.heard == "ready\nstopped\n",
            "{setting:?}: {}",
            pipe.heard
        );
        assert_eq!(running.end().await.code(), Some(128 + 15));
    }
}

#[tokio::test]
async fn stopped_command_can_still_be_ended() {
    let server = Server::start();
    let mut running =
        Running::start(&mut leasehold(&server.url(), &["lock", "a", "-c", "echo; exec sleep 60"]));
    running.hear().await.unwrap();
    let find = || children(warden_of(running.pid())).into_iter().find(|(_, name)| name == "sleep");
    eventually(PATIENCE, "the command sleeps", async || find().is_some()).await;
    kill_process(find().unwrap().0, Signal::STOP).unwrap();
    running.signal(Signal::TERM);
    assert_eq!(running.end().await.code(), Some(128 + 15));
}

/// The shell leaves a child of its own to this program, which is none of the command's.
#[tokio::test]
async fn supervision_goes_on_without_the_warden() {
    let (server, mut stranger) = (Server::start(), Pipe::new());
    let outer = "(echo ready; while [ -p \"$0\" ]; do sleep 0.1; done) >\"$0\" & exec \"$@\"";
    let inner = "(setsid sleep 60 &); echo; exec sleep 60";
    let words = ["sh", "-c", outer, &stranger.path(), PROGRAM, "lock", "a", "sh", "-c", inner];
    let (mut running, _keys) = Setting::NoTerminal.start(&server.url(), &words);
    running.hear().await.unwrap();
    stranger.hear("ready").await;
    kill_process(warden_of(running.pid()), Signal::KILL).unwrap();
    let adopted =
        async || child_names(running.pid()).iter().filter(|it| *it == "sleep").count() == 2;
    eventually(PATIENCE, "it has adopted both", adopted).await;
    running.signal(Signal::TERM);
    assert_eq!(running.hear().await, None, "all of its processes are dead");
    assert_eq!(running.end().await.code(), Some(128 + 15));
    assert!(!stranger.is_closed());
}

#[tokio::test]
async fn orphans_are_reaped() {
    let server = Server::start();
    let script = "for i in 1 2 3 4 5 6 7 8; do (true &); done; echo; exec sleep 60";
    let (mut running, _keys) =
        Setting::NoTerminal.start(&server.url(), &[PROGRAM, "lead", "a", "sh", "-c", script]);
    running.hear().await.unwrap();
    let warden = warden_of(running.pid());
    eventually(PATIENCE, "only it and the witness are left", async || {
        let mut names = child_names(warden);
        names.sort();
        names.dedup();
        names == ["sh", "sleep"]
    })
    .await;
    assert_eq!(children(running.pid()).len(), 2, "the warden and the other witness");
}

#[tokio::test]
async fn command_is_stopped_although_nobody_reads_the_messages() {
    for is_closed in [true, false] {
        let server = Server::start();
        let (reader, mut writer) = std::io::pipe().unwrap();
        fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
        while writer.write(&[0; 4096]).is_ok() {}
        fcntl_setfl(&writer, OFlags::empty()).unwrap();
        let _reader = (!is_closed).then_some(reader);
        let script = "trap 'echo warned; exit' TERM; sleep 60 & wait";
        let mut command = leasehold(
            &server.url(),
            &["lock", "a", "--max-hold", "3", "--grace", "1.5", "sh", "-c", script],
        );
        let mut running = Running::start(command.stdin(Stdio::null()).stderr(writer));
        assert_eq!(running.hear().await.unwrap(), "warned");
        assert_eq!(running.end().await.code(), Some(79));
    }
}

#[tokio::test]
async fn standby_outlasts_every_refusal() {
    let refusals: [(&[&str], &[&str]); 3] = [
        (&["CONFIG", "SET", "maxmemory", "1"], &["CONFIG", "SET", "maxmemory", "0"]),
        (
            &["CONFIG", "SET", "min-replicas-to-write", "1"],
            &["CONFIG", "SET", "min-replicas-to-write", "0"],
        ),
        (&["ACL", "SETUSER", "default", "-evalsha"], &["ACL", "SETUSER", "default", "+evalsha"]),
    ];
    let outlast = async |(begin, end): (&[&str], &[&str])| {
        let server = Server::start();
        let holder = lock(&server).await.acquire().await.unwrap();
        let mut standby =
            Running::start(&mut leasehold(&server.url(), &["lead", "a", "echo", "leads"]));
        queued(&server, "a", 1).await;
        run_command(&server, begin).await;
        drop(holder.detach());
        // Nothing shows that it has been refused, except that time passes.
        tokio::time::sleep(std::time::Duration::from_secs(4)).await;
        assert!(!standby.has_ended(), "{begin:?}");
        run_command(&server, end).await;
        server.flushall().await;
        assert_eq!(standby.hear().await.unwrap(), "leads");
    };
    futures_util::future::join_all(refusals.map(outlast)).await;

    let server = Server::start();
    run_command(&server, &["SET", "lh1:mutex:{a}", "foreign"]).await;
    assert_eq!(ended(&server, &["lead", "a", "true"]).0, 69, "a setup that has never worked");
}

#[tokio::test]
async fn standby_ends_with_its_terminal() {
    let server = Server::start();
    let _holder = lock(&server).await.acquire().await.unwrap();
    let (mut standby, keys) =
        Setting::Terminal.start(&server.url(), &[PROGRAM, "lead", "a", "true"]);
    queued(&server, "a", 1).await;
    drop(keys);
    assert_eq!(standby.end().await.code(), Some(128 + 1));
}

/// The shell would take its next step if its child got the signal first.
#[tokio::test]
async fn script_takes_no_step_after_a_stop() {
    let server = Server::start();
    let children = "for i in 1 2 3 4 5 6 7 8; do sleep 60 & done; echo; wait $!; echo next step";
    for setting in [Setting::NoTerminal, Setting::Redirected].repeat(15) {
        let (mut running, _keys) =
            setting.start(&server.url(), &[PROGRAM, "lock", "a", "-c", children]);
        running.hear().await.unwrap();
        running.signal(Signal::TERM);
        assert_eq!(running.hear().await, None, "{setting:?}");
        running.end().await;
    }
}

#[tokio::test]
async fn closed_terminal_leaves_nothing_of_the_command() {
    let (server, mut pipe) = (Server::start(), Pipe::new());
    let script = "timeout 60 sh -c 'echo ready; exec sleep 60' >\"$0\"; true";
    let words = [PROGRAM, "lock", "a", "sh", "-c", script, &pipe.path()];
    let (_running, keys) = Setting::Terminal.start(&server.url(), &words);
    pipe.hear("ready").await;
    drop(keys);
    let _next = lock(&server).await.acquire_within(PATIENCE).await.unwrap();
    assert!(pipe.is_closed());
}

/// The shell leads the session, and survives its terminal. So the kernel tells nobody else.
#[tokio::test]
async fn standby_that_has_outlived_its_terminal_survives_a_reload() {
    let server = Server::start();
    let holder = lock(&server).await.acquire().await.unwrap();
    let words =
        ["sh", "-c", "trap : HUP; \"$@\"; true", "sh", PROGRAM, "lead", "a", "echo", "leads"];
    let (mut shell, keys) = Setting::Terminal.start(&server.url(), &words);
    queued(&server, "a", 1).await;
    drop(keys);
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    kill_process(children(shell.pid())[0].0, Signal::HUP).unwrap();
    holder.release().await.unwrap();
    assert_eq!(shell.hear().await.unwrap(), "leads");
}

/// `timeout` has a group of its own, so the subshell cannot be expected to end it.
#[tokio::test]
async fn other_group_below_a_waiting_shell_is_asked_to_end() {
    let (server, mut pipe) = (Server::start(), Pipe::new());
    let service = "trap 'echo stopped; exit' TERM; echo ready; sleep 60 & wait";
    let script = "(trap : TERM; timeout 60 sh -c \"$1\" >\"$0\"; true); true";
    let words = [PROGRAM, "lock", "a", "sh", "-c", script, &pipe.path(), service];
    let (mut running, _keys) = Setting::NoTerminal.start(&server.url(), &words);
    pipe.hear("ready").await;
    running.signal(Signal::TERM);
    running.end().await;
    assert!(pipe.count("stopped") > 0 && pipe.is_closed(), "{}", pipe.heard);
}

#[tokio::test]
async fn stop_spares_the_child_that_runs_a_job() {
    let server = Server::start();
    let service = "trap 'echo stopping' TERM; sh -c 'echo ready; exec sleep 1' && echo finished";
    for setting in [Setting::NoTerminal, Setting::Redirected] {
        let (mut running, _keys) =
            setting.start(&server.url(), &[PROGRAM, "lock", "a", "-c", service]);
        running.hear().await.unwrap();
        running.signal(Signal::TERM);
        assert_eq!(running.hear().await.unwrap().trim(), "stopping");
        assert_eq!(running.hear().await.unwrap().trim(), "finished");
        running.end().await;
    }
}

#[tokio::test]
async fn signal_for_the_group_reaches_the_children() {
    let server = Server::start();
    let script = "trap 'echo cleaned; exit' TERM; sh -c 'echo ready; exec sleep 600'; echo next";
    let (mut running, _keys) =
        Setting::NoTerminal.start(&server.url(), &[PROGRAM, "lock", "a", "-c", script]);
    running.hear().await.unwrap();
    kill_process_group(running.pid(), Signal::TERM).unwrap();
    assert_eq!(running.hear().await.unwrap(), "cleaned");
    assert_eq!(running.hear().await, None);
}

/// The kernel hangs up on a group that becomes orphaned while one of its members is stopped.
#[tokio::test]
async fn stopped_process_of_the_calling_script_is_left_alone() {
    let server = Server::start();
    let script = "sleep 60 >&- & kill -STOP $!; \"$0\" lock a true; cut -d' ' -f3 /proc/$!/stat; kill -KILL $!";
    let (mut running, _keys) =
        Setting::NoTerminal.start(&server.url(), &["sh", "-c", script, PROGRAM]);
    assert_eq!(running.hear().await.as_deref(), Some("T"));
    assert!(running.end().await.success());
}

/// systemd signals every process, and `pidof leasehold` finds the warden too.
#[tokio::test]
async fn signal_arrives_once_whoever_else_gets_it() {
    let server = Server::start();
    let service = "trap 'echo term' TERM; trap 'echo usr1' USR1
        (trap '' TERM; echo ready; exec sleep 60 >&-) & while :; do wait; done";
    let mut running = Running::start(&mut leasehold(&server.url(), &["lock", "a", "-c", service]));
    running.hear().await.unwrap();
    let warden = warden_of(running.pid());
    for reaches_all in [true, false, true] {
        let others = children(warden).into_iter().map(|(pid, _)| pid).filter(|_| reaches_all);
        for pid in Vec::from_iter([running.pid(), warden].into_iter().chain(others)) {
            kill_process(pid, Signal::TERM).unwrap();
        }
        assert_eq!(running.hear().await.unwrap(), "term");
        running.signal(Signal::USR1);
        assert_eq!(running.hear().await.unwrap(), "usr1", "and no second term");
    }
}

/// `timeout` signals its child, and then the group.
#[tokio::test]
async fn signal_for_the_group_arrives_once() {
    let server = Server::start();
    let service = "trap 'echo got' TERM QUIT; trap 'echo usr1' USR1
        (trap '' TERM QUIT; echo ready; exec sleep 60 >&-) & while :; do wait; done";
    let words = [PROGRAM, "lock", "a", "-c", service];
    let (mut running, _keys) = Setting::NoTerminal.start(&server.url(), &words);
    running.hear().await.unwrap();
    for (signal, is_timeout) in [(Signal::TERM, false), (Signal::TERM, true), (Signal::QUIT, true)]
    {
        if is_timeout {
            running.signal(signal);
        }
        kill_process_group(running.pid(), signal).unwrap();
        assert_eq!(running.hear().await.unwrap(), "got");
        running.signal(Signal::USR1);
        assert_eq!(running.hear().await.unwrap(), "usr1", "{signal:?}, {is_timeout}");
    }
}

#[tokio::test]
async fn end_is_noticed_although_sigchld_is_blocked() {
    let server = Server::start();
    let mut command = std::process::Command::new("env");
    command.args(["--block-signal=CHLD", PROGRAM, "lock", "a", "sleep", "0.2"]);
    assert!(Running::start(command.env("REDIS_URL", server.url())).end().await.success());
}
