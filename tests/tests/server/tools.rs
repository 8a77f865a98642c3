//! Tests of the test helpers whose bugs could hide failures elsewhere, and of the scripts that find servers.

mod portability;

use std::fs::Permissions;
use std::io::{BufRead, BufReader, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use leasehold_tests::scene::TIMEOUT;
use leasehold_tests::units::MS;
use leasehold_tests::{ClosedPort, FaultProxy, Pick, Server, eventually};
use redis::AsyncCommands;
use redis::aio::MultiplexedConnection;
use rustix::process::{Pid, Signal, kill_process};

#[tokio::test]
#[should_panic(expected = "not within 20ms: pigs fly")]
async fn eventually_fails_if_it_never_happens() {
    eventually(20 * MS, "pigs fly", async || false).await;
}

#[tokio::test]
async fn server_counts_its_commands() {
    let server = Server::start();
    let mut connection = server.connection().await;
    let _: u64 = connection.incr("count", 1).await.unwrap();
    server.reset_stats().await;
    for _ in 0..3 {
        let _: u64 = connection.incr("count", 1).await.unwrap();
    }
    let calls = server.command_calls().await;
    assert_eq!(
        (calls.of(&["incrby"]), calls.of(&["get", "incrby"]), calls.of(&["get"])),
        (3, 3, 0)
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux refuses connections to a bound port")]
fn closed_port_refuses_connections_and_stays_reserved() {
    let closed = ClosedPort::reserve();
    assert_eq!(TcpListener::bind(closed.addr()).unwrap_err().kind(), ErrorKind::AddrInUse);
    assert_eq!(TcpStream::connect(closed.addr()).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn server_ends_with_its_test() {
    let answers = |url: &str| {
        let address = url.trim().trim_start_matches("redis://").trim_end_matches('/');
        TcpStream::connect(address).is_ok()
    };
    let server = Server::start();
    let url = server.url();
    server.freeze();
    drop(server);
    assert!(!answers(&url), "a frozen server ends too");

    let mut test = Command::new(env!("CARGO_BIN_EXE_serve"));
    let mut test = test.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut url = String::new();
    BufReader::new(test.stdout.take().unwrap()).read_line(&mut url).unwrap();
    assert!(answers(&url));
    test.kill().unwrap();
    test.wait().unwrap();
    eventually(TIMEOUT, "it ends after its test was killed", async || !answers(&url)).await;
}

/// Each fault affects only the selected command, which still runs on the server.
#[tokio::test]
async fn proxy_faults_affect_one_command() {
    async fn incr(connection: &mut MultiplexedConnection) -> Result<u64, redis::RedisError> {
        connection.incr("count", 1).await
    }
    type Fault = fn(&FaultProxy, Pick);
    let faults: [(Fault, bool); 3] = [
        (|proxy, pick| proxy.replace_replies(pick, "-TRYAGAIN later"), true),
        (FaultProxy::drop_replies, false),
        (FaultProxy::cut_after_request, false),
    ];
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    for (number, (fault, connection_survives)) in (0..).zip(faults) {
        let mut connection = proxy.connection().await;
        assert_eq!(incr(&mut connection).await.unwrap(), 3 * number + 1);
        fault(&proxy, Pick::next(1).containing("INCRBY"));
        assert!(incr(&mut connection).await.is_err(), "fault {number}");
        if !connection_survives {
            connection = proxy.connection().await;
        }
        let ran = async || server.connection().await.get("count").await == Ok(3 * number + 2);
        eventually(TIMEOUT, "the command runs", ran).await;
        assert_eq!(incr(&mut connection).await.unwrap(), 3 * number + 3);
    }
}

#[tokio::test]
async fn proxy_delays_and_drops_data() {
    let server = Server::start();
    let proxy = FaultProxy::to(&server);
    let mut connection = proxy.connection().await;
    proxy.delay(50 * MS);
    let began = Instant::now();
    let () = connection.set("key", 1).await.unwrap();
    assert!(began.elapsed() >= 100 * MS, "both directions are delayed");
    proxy.black_hole(true);
    assert!(connection.set::<_, _, ()>("key", 2).await.unwrap_err().is_timeout());
    proxy.black_hole(false);
    assert_eq!(server.connection().await.get::<_, u64>("key").await.unwrap(), 1);
}

#[tokio::test]
async fn fault_that_never_fires_fails_its_test() {
    let faults: [fn(&FaultProxy); 5] = [
        |proxy| proxy.replace_replies(Pick::next(2).containing("PING"), "-TRYAGAIN later"),
        |proxy| proxy.drop_replies(Pick::every(2).containing("PING")),
        |proxy| proxy.cut_after_request(Pick::next(1).containing("INCRBY")),
        |proxy| proxy.drop_replies(Pick::every(1).containing("INCRBY")),
        |_| {},
    ];
    let server = Server::start();
    for (number, fault) in faults.into_iter().enumerate() {
        let proxy = FaultProxy::to(&server);
        let mut connection = proxy.connection().await;
        fault(&proxy);
        connection.ping::<()>().await.ok();
        let has_failed = catch_unwind(AssertUnwindSafe(|| drop(proxy))).is_err();
        assert_eq!(has_failed, number < 4, "fault {number}");
    }
    let proxy = FaultProxy::to(&server);
    proxy.black_hole(true);
    assert!(catch_unwind(AssertUnwindSafe(|| proxy.black_hole(false))).is_err());
}

/// Runs a script from `scripts/`. Programs in the folder `programs` replace those of the system.
fn script(name: &str, programs: &Path, arguments: &[&str]) -> Command {
    let path = std::env::var("PATH").expect("a path");
    let mut command =
        Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts").join(name));
    command.args(arguments).env_remove("REDIS_URL").stdin(Stdio::null());
    command.env("PATH", format!("{}:{path}", programs.display())).env("XDG_CACHE_HOME", programs);
    command
}

fn with_redis(arguments: &[&str]) -> Command {
    script("with-redis", Path::new("/nonexistent"), arguments)
}

fn write_program(file: &Path, body: &str) {
    std::fs::create_dir_all(file.parent().expect("a folder")).expect("a folder of the test");
    std::fs::write(file, format!("#!/bin/sh\n{body}\n")).expect("a folder of the test");
    std::fs::set_permissions(file, Permissions::from_mode(0o755)).expect("a file of the test");
}

/// Runs a command, and returns its standard output and its exit status.
fn run(command: &mut Command) -> (String, Option<i32>) {
    let Output { stdout, status, .. } = command.output().expect("the script runs");
    (String::from_utf8(stdout).expect("text").trim().to_owned(), status.code())
}

fn listens(url: &str) -> bool {
    let address = url.trim().trim_start_matches("redis://").trim_end_matches('/');
    TcpStream::connect(address).is_ok()
}

#[test]
fn with_redis_runs_a_server_beside_a_command() {
    let ping = "exec 3<>/dev/tcp/$(echo \"$REDIS_URL\" | cut -d/ -f3 | tr : /); \
                echo PING >&3; read -r answer <&3; echo \"$REDIS_URL $answer\"; exit 7";
    let (text, status) = run(&mut with_redis(&["bash", "-c", ping]));
    let (url, answer) = text.split_once(' ').unwrap();
    assert_eq!((answer.trim(), status), ("+PONG", Some(7)));
    assert!(!listens(url), "{url} still answers");
    assert_eq!(run(&mut with_redis(&["sh", "-c", "kill -KILL $$"])).1, Some(128 + 9));
}

#[test]
fn with_redis_starts_no_server_without_need() {
    let mut given = with_redis(&["printenv", "REDIS_URL"]);
    given.env("REDIS_URL", "redis://elsewhere/").env("REDIS_SERVER_BIN", "/nonexistent");
    assert_eq!(run(&mut given), ("redis://elsewhere/".into(), Some(0)));
    let print = "echo \"${REDIS_URL-none}\"; \"$REDIS_SERVER_BIN\" --version";
    let (text, status) = run(&mut with_redis(&["--find", "sh", "-c", print]));
    assert!(text.starts_with("none\n") && text.contains("server v="), "{text}");
    assert_eq!(status, Some(0));
    let unusable = with_redis(&["true"]).env("REDIS_SERVER_BIN", "/nonexistent").output().unwrap();
    let message = String::from_utf8(unusable.stderr).unwrap();
    assert_eq!((unusable.status.code(), message.lines().count()), (Some(69), 1), "{message}");
    assert!(message.contains("REDIS_SERVER_BIN=/nonexistent"), "{message}");
}

#[tokio::test]
async fn with_redis_ends_cleanly_on_a_signal() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("url");
    let wait = format!("echo \"$REDIS_URL\" >'{}'; exec sleep 60", file.display());
    let mut running = with_redis(&["bash", "-c", &wait]).spawn().unwrap();
    let url = || std::fs::read_to_string(&file).unwrap_or_default();
    eventually(TIMEOUT, "the command runs", async || url().ends_with("/\n")).await;
    assert!(listens(&url()));
    kill_process(Pid::from_child(&running), Signal::TERM).unwrap();
    let began = Instant::now();
    assert_eq!(running.wait().unwrap().code(), Some(128 + 15));
    assert!(began.elapsed() < Duration::from_secs(30), "it waited for the end of the command");
    assert!(!listens(&url()));
}

/// A server in the cache is used. The status is 69 if a server cannot be found, and 64 for wrong arguments.
#[test]
fn servers_finds_or_reports_a_server() {
    let folder = tempfile::tempdir().unwrap();
    let cache = folder.path().join("leasehold");
    write_program(&cache.join("valkey-9"), "echo Valkey server v=9.1.2 sha=0");
    let print = "echo $REDIS_SERVER_BIN ${REDIS_URL-none}; exit 7";
    let mut cached = script("servers", folder.path(), &["valkey-9", "--", "sh", "-c", print]);
    let server = cache.join("valkey-9").display().to_string();
    assert_eq!(run(cached.env("REDIS_URL", "redis://x/")), (format!("{server} none"), Some(7)));

    for program in ["apt-get", "micromamba"] {
        write_program(&folder.path().join(program), "echo no such thing >&2; exit 1");
    }
    for name in ["valkey-8", "redis-6.2"] {
        write_program(&cache.join(name), "echo Valkey server v=7.9.9 sha=0");
        let mut missing = script("servers", folder.path(), &[name, "--", "echo", "run"]);
        let Output { status, stdout, stderr } = missing.output().unwrap();
        let message = String::from_utf8(stderr).unwrap();
        assert_eq!((status.code(), stdout), (Some(69), vec![]), "{message}");
        let last = message.lines().last().unwrap_or_default();
        assert!(last.starts_with(&format!("servers: cannot get {name}: ")), "{message}");
    }
    for arguments in [&["redis-1", "--", "true"][..], &["valkey-8"], &["valkey-8", "true"], &[]] {
        let status = run(&mut script("servers", folder.path(), arguments)).1;
        assert_eq!(status, Some(64), "{arguments:?}");
    }
}
