//! The program finds Redis as services do, and repeats no secret.

use std::fs::File;

use leasehold_tests::topology::{Cluster, Sentinels};
use leasehold_tests::{Authority, ClosedPort, Server};
use rustix::process::Signal;

use crate::pipe::Pipe;
use crate::running::Running;
use crate::snippets::sh;
use crate::{leasehold, read};

fn run(url: &str, arguments: &[&str]) -> (i32, String, String) {
    read(&leasehold(url, arguments).output().expect("the program"))
}

#[tokio::test]
async fn cluster_is_searched_on_every_master() {
    let cluster = Cluster::start(3, 0).await;
    let (url, names) = (cluster.urls()[..2].join(","), cluster.name_for_each_master("job").await);
    let script = "leasehold=$0; shift; \"$leasehold\" --cluster ls | grep -c mutex";
    // Each lock is held by the command that takes the next one.
    let mut nested = vec!["--cluster"];
    for name in &names {
        nested.extend(["lock", name, "--", env!("CARGO_BIN_EXE_leasehold"), "--cluster"]);
    }
    nested.truncate(nested.len() - 2);
    nested.extend(["sh", "-c", script, env!("CARGO_BIN_EXE_leasehold"), ""]);
    let (code, out, said) = run(&url, &nested);
    assert_eq!((code, out.trim()), (0, "3"), "{said}");
    assert_eq!(run(&url, &["ls"]).0, 64, "two addresses are no single server");
}

#[tokio::test]
async fn sentinels_lead_to_the_master() {
    let sentinels = Sentinels::start().await;
    let url = sentinels.urls().join(",");
    let arguments = ["--sentinel", sentinels.service(), "lock", "a", "--", "echo", "held"];
    let (code, out, said) = run(&url, &arguments);
    assert_eq!((code, &*out), (0, "held\n"), "{said}");
}

#[test]
fn certificates_come_from_files() {
    let authority = Authority::new();
    let server = Server::builder().password("hush").tls(&authority).start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("ca.pem");
    std::fs::write(&file, authority.root_pem()).unwrap();
    let file = file.to_str().unwrap();
    let held = ["lock", "a", "--", "echo", "held"];
    let (code, out, said) = run(&server.url(), &[&["--tls-ca", file], &held[..]].concat());
    assert_eq!((code, &*out), (0, "held\n"), "{said}");
    let (code, _, said) = run(&server.url(), &held);
    assert!(code == 69 && said.contains("TLS"), "{said}");
    assert_eq!(run(&server.url(), &["--tls-ca", "/none", "ls"]).0, 78);
    let closed = ClosedPort::reserve();
    assert_eq!(run(&closed.url(), &["--tls-ca", file, "ls"]).0, 64, "not encrypted");
}

/// A process loads the system's certificates only once, so the library's tests cannot do this.
#[tokio::test]
async fn unreadable_system_certificate_is_no_outage() {
    let authority = Authority::new();
    let server = Server::builder().tls(&authority).start();
    let root = String::from_utf8(authority.root_pem()).unwrap();
    let list = async |setup: &str| {
        let script =
            format!("echo '{root}' >ca.pem; export SSL_CERT_DIR=.; {setup}; exec leasehold ls");
        sh(&server.url(), &script).await
    };
    // Unlike a missing permission, these also stop root.
    for damage in ["ln -s loop loop", "head -n 2 ca.pem >cut.pem", "SSL_CERT_DIR=missing"] {
        let (code, _, said) = list(damage).await;
        assert!(
            code == 69 && said.contains("SSL_CERT_FILE") && !said.contains("unreachable"),
            "{said}"
        );
        let remedy = format!("{damage}; unset SSL_CERT_DIR; export SSL_CERT_FILE=ca.pem");
        assert_eq!(list(&remedy).await.0, 0);
    }

    let mut shortages = Vec::new();
    for files in 8..32 {
        shortages.push(list(&format!("ulimit -n {files}")).await.2);
    }
    shortages.retain(|said| said.contains("opening directory") || said.contains("ca.pem"));
    assert!(
        !shortages.is_empty() && shortages.iter().all(|it| it.contains("unreachable")),
        "{shortages:?}"
    );
}

/// I19
#[test]
fn errors_and_help_contain_no_password() {
    let server = Server::builder().password("secret").start();
    let wrong = server.url().replace("secret", "hush");
    let closed = ClosedPort::reserve();
    let unreachable = format!("redis://:hush@{}/", closed.addr());
    for (url, arguments, expected) in [
        (&*wrong, &["ls"][..], 69),
        (&unreachable, &["ls"], 69),
        ("redis://:hush@127.0.0.1:port/", &["ls"], 64),
        ("hush", &["ls"], 64),
        (&unreachable, &["ls", "--nonsense"], 64),
        (&unreachable, &["--help"], 0),
        (&unreachable, &["lock", "--help"], 0),
    ] {
        let (code, out, said) = run(url, arguments);
        assert_eq!(code, expected, "{said}");
        assert!(!out.contains("hush") && !said.contains("hush"), "{out}{said}");
        assert!(!out.is_empty() || !said.is_empty());
    }
}

#[test]
fn quarantine_delays_only_the_first_run() {
    let server = Server::start();
    let run = |quarantine, flags: &[&str]| {
        let script = ["-c", "echo $LEASEHOLD_TTL_MS"];
        crate::ended(
            &server,
            &[&["lock", "a", "--quarantine", quarantine], flags, &script].concat(),
        )
    };
    assert_eq!(crate::ended(&server, &["ls", "--quarantine", "5,9s"]).0, 0, "and binds nobody");
    let (code, _, said) = run("1,3s", &["-n"]);
    assert!(
        code == 75 && said.contains("in quarantine") && said.contains("try again in"),
        "{said}"
    );
    for flags in [&[][..], &["-n"]] {
        let (code, printed, said) = run("1,3s", flags);
        assert_eq!((code, printed.trim()), (0, "3000"), "{said}");
    }
    for (quarantine, flags, expected, cause) in [
        ("1,3s", &["--ttl", "4"][..], 64, "--ttl is longer than the lease of --quarantine"),
        ("3s", &[], 64, "such as 3,15s"),
        ("0,3s", &[], 64, "--quarantine must be given at least one server"),
        ("1,4s", &[], 69, "use these numbers"),
    ] {
        let (code, _, said) = run(quarantine, flags);
        assert!(code == expected && said.contains(cause), "{said}");
    }
}

/// Starts the program, and returns when its first attempt to connect has failed.
async fn start_early(url: &str, arguments: &[&str]) -> Running {
    let (mut command, mut said) = (leasehold(url, &["--wait-for-redis", "1h"]), Pipe::new());
    let pipe = File::create(said.path()).expect("the pipe");
    let running = Running::start(command.args(arguments).stderr(pipe));
    said.hear("still trying").await;
    running
}

#[tokio::test]
async fn job_may_start_before_its_redis() {
    let server = Server::start();
    server.kill();
    let mut early = Vec::new();
    for arguments in [
        &["lock", "a", "-n", "true"][..],
        &["semaphore", "a", "-N1", "true"],
        &["lead", "b", "true"],
        &["latch", "arm", "a", "1"],
        &["ls"],
        &["doctor"],
    ] {
        early.push((start_early(&server.url(), arguments).await, arguments));
    }
    server.restart();
    for (mut running, arguments) in early {
        assert!(running.end().await.success(), "{arguments:?}");
    }
}

#[tokio::test]
async fn mistakes_signals_and_time_end_the_wait_for_redis() {
    let (server, closed) = (Server::builder().password("secret").start(), ClosedPort::reserve());
    for (url, time, code) in [
        (&*server.url().replace("secret", "hush"), "1h", 69),
        (&format!("redis://{}/", server.addr()), "1h", 69),
        ("redis://127.0.0.1:port/", "1h", 64),
        (&closed.url(), "0.2", 69),
    ] {
        let mut running = Running::start(&mut leasehold(url, &["ls", "--wait-for-redis", time]));
        assert_eq!(running.end().await.code(), Some(code), "{url}");
    }
    let mut standby = start_early(&closed.url(), &["lead", "a", "true"]).await;
    standby.signal(Signal::TERM);
    assert_eq!(standby.end().await.code(), Some(128 + 15));
}

/// Compose writes `${NAME:-}` like this.
#[test]
fn empty_variable_means_no_wait_for_redis() {
    let closed = ClosedPort::reserve();
    let mut command = leasehold(&closed.url(), &["ls"]);
    let (code, _, said) = read(&command.env("LEASEHOLD_WAIT_FOR_REDIS", "").output().unwrap());
    assert!(code == 69 && !said.contains("still trying"), "{code} {said}");
}

/// The help lists the variables, so a new one is tested too.
#[test]
fn empty_variables_count_as_unset() {
    let server = Server::start();
    let help = run(&server.url(), &["--help"]).1;
    let words = help.split(|it: char| !it.is_ascii_uppercase() && it != '_');
    let variables: Vec<_> = words.filter(|word| word.starts_with("LEASEHOLD_")).collect();
    assert!(variables.contains(&"LEASEHOLD_TLS_CA"), "{help}");
    for variable in variables {
        let mut command = leasehold(&server.url(), &["lock", "a", "echo", "runs"]);
        let ended = read(&command.env(variable, "").output().unwrap());
        assert_eq!(ended, (0, "runs\n".into(), String::new()), "{variable}");
    }
}

#[test]
fn lack_of_file_descriptors_is_named() {
    let server = Server::start();
    let mut errors = String::new();
    for limit in 8..32 {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &format!("ulimit -n {limit}; exec \"$0\" inspect a"), crate::PROGRAM]);
        let (code, _, error) = crate::read(&shell.env("REDIS_URL", server.url()).output().unwrap());
        assert!(code == 0 || error.contains("Too many open files"), "{limit}: {error}");
        errors += &error;
    }
    assert!(errors.contains("this process cannot run the session's thread"), "{errors}");
    assert!(!errors.contains("redis lacks"), "{errors}");
}

#[tokio::test]
async fn holder_keeps_its_lock_at_a_server_with_a_new_authority() {
    let authorities = [Authority::new(), Authority::new()];
    let [first, second] = authorities.each_ref().map(|it| Server::builder().tls(it).start());
    let [old, new] = authorities.map(|it| String::from_utf8(it.root_pem()).unwrap());
    let address = leasehold_tests::fake::Switch::to(&first);
    let url = first.url().replace(&first.addr().port().to_string(), &address.port().to_string());
    let script = format!(
        "echo '{old}' >ca.pem; echo '{new}' >new.pem; export SSL_CERT_FILE=ca.pem; unset SSL_CERT_DIR
        exec leasehold lock a --ttl 9s --grace 0s -c 'mv new.pem ca.pem; sleep 10'"
    );
    let replace = async {
        let is_held = async || first.dbsize().await > 1;
        leasehold_tests::eventually(crate::running::PATIENCE, "the lock is held", is_held).await;
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        address.switch_to(&second);
        first.kill();
    };
    let ((code, _, said), ()) = tokio::join!(sh(&url, &script), replace);
    assert_eq!(code, 0, "{said}");
}
