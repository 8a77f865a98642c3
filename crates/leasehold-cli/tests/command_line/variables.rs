//! Variables as an env file leaves them: with quotes, spaces or a carriage return.

use std::process::Command;

use leasehold_tests::topology::Cluster;
use leasehold_tests::{Authority, Server};

use crate::{leasehold, read};

const LOCK: [&str; 4] = ["lock", "a", "echo", "runs"];

fn spellings(value: &str) -> [String; 5] {
    ["{}\r", "\"{}\"", "'{}'\r", " {} ", "\u{feff}{}"].map(|form| form.replace("{}", value))
}

fn run(command: &mut Command) -> (i32, String, String) {
    read(&command.output().expect("the program"))
}

#[track_caller]
fn assert_runs_quietly(url: &str, variables: &[(&str, &str)]) {
    let ended = run(leasehold(url, &LOCK).envs(variables.iter().copied()));
    assert_eq!(ended, (0, "runs\n".into(), String::new()), "{variables:?}");
}

#[test]
fn switches_mean_what_they_say() {
    let server = Server::builder().tls(&Authority::new()).start();
    let insecure =
        |value: &str| run(leasehold(&server.url(), &LOCK).env("LEASEHOLD_TLS_INSECURE", value));
    for value in ["false", "OFF", "0", ""].map(spellings).concat() {
        let (code, _, said) = insecure(&value);
        assert!(code == 69 && said.contains("TLS"), "{value:?}: {said}");
    }
    for (on, off) in spellings("True").iter().zip(&spellings("no")) {
        let variables = [("LEASEHOLD_TLS_INSECURE", &**on), ("LEASEHOLD_CLUSTER", off)];
        assert_runs_quietly(&server.url(), &variables);
    }
    for value in ["disabled", "flase"] {
        let (code, out, said) = insecure(value);
        assert_eq!((code, &*out), (64, ""), "{said}");
        assert!(said.contains("LEASEHOLD_TLS_INSECURE must be true or false"), "{said}");
    }
}

#[tokio::test]
async fn variables_of_a_cluster_are_read() {
    let cluster = Cluster::start(1, 0).await;
    let url = &cluster.urls()[0];
    let rules = spellings("192.0.2.1=127.0.0.1,*=127.0.0.1");
    for (on, rules) in spellings("1").iter().zip(&rules) {
        assert_runs_quietly(url, &[("LEASEHOLD_CLUSTER", on), ("LEASEHOLD_MAP_ADDRESS", rules)]);
    }
    let (code, _, said) =
        run(leasehold(url, &["latch", "arm", "a", "1"]).env("LEASEHOLD_CLUSTER", "enabled"));
    assert!(code == 64 && said.contains("LEASEHOLD_CLUSTER must be true or false"), "{said}");
}

#[test]
fn addresses_times_and_paths_are_read() {
    let authority = Authority::new();
    let server = Server::builder().tls(&authority).start();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, authority.root_pem()).unwrap();
    let plain = [
        ("REDIS_URL", &*server.url()),
        ("LEASEHOLD_TLS_CA", file.path().to_str().unwrap()),
        ("LEASEHOLD_WAIT_FOR_REDIS", "1s"),
        ("LEASEHOLD_QUARANTINE", "1,2s"),
        ("SHELL", "/bin/sh"),
    ]
    .map(|(name, value)| (name, spellings(value)));
    for spelling in 0..plain[0].1.len() {
        let mut command = leasehold("", &["lock", "a", "-c", "echo runs"]);
        let (code, out, said) = run(command.envs(plain.iter().map(|it| (it.0, &it.1[spelling]))));
        assert_eq!((code, &*out), (0, "runs\n"), "{spelling}: {said}");
    }
}

/// The help lists the variables, so a new one is tested too.
#[test]
fn empty_variables_with_quotes_count_as_unset() {
    let server = Server::start();
    let help = run(&mut leasehold(&server.url(), &["--help"])).1;
    let words = help.split(|it: char| !it.is_ascii_uppercase() && it != '_');
    let variables: Vec<_> =
        words.filter(|it| it.starts_with("LEASEHOLD_") && *it != "LEASEHOLD_PREFIX").collect();
    assert!(variables.contains(&"LEASEHOLD_SENTINEL"), "{help}");
    for value in spellings("") {
        assert_runs_quietly(
            &server.url(),
            &Vec::from_iter(variables.iter().map(|it| (*it, &*value))),
        );
    }
}

#[tokio::test]
async fn suspicious_prefix_is_refused_unless_it_is_a_flag() {
    let server = Server::start();
    assert_runs_quietly(&server.url(), &[("LEASEHOLD_PREFIX", "app:")]);
    for prefix in spellings("app:") {
        server.flushall().await;
        let (code, _, said) = run(leasehold(&server.url(), &LOCK).env("LEASEHOLD_PREFIX", &prefix));
        assert!(
            code == 64 && said.contains("LEASEHOLD_PREFIX") && said.contains("--prefix"),
            "{said}"
        );
        let (code, _, said) = run(leasehold(&server.url(), &["--prefix", &prefix]).args(LOCK));
        assert_eq!((code, &*said), (0, ""));
        assert_eq!(server.keys().await, [format!("{prefix}lh1:mutex:{{a}}:token").into_bytes()]);
    }
}

/// I19. The shortest keys have 32 bytes.
#[test]
fn key_in_place_of_a_path_is_never_shown() {
    let server = Server::start();
    let secret = "c2VjcmV0/c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2";
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{secret}\n-----END PRIVATE KEY-----");
    for variable in ["LEASEHOLD_TLS_KEY", "LEASEHOLD_TLS_CERT", "LEASEHOLD_TLS_CA"] {
        for key in [&*pem, secret, &secret.repeat(20), &format!("/{}", secret.replace('/', "+"))] {
            for (arguments, expected) in [(&["ls"][..], 78), (&["--help"], 0), (&["lock", "-h"], 0)]
            {
                let mut command = leasehold(&server.url(), arguments);
                command
                    .envs(["LEASEHOLD_TLS_KEY", "LEASEHOLD_TLS_CERT"].map(|it| (it, "/dev/null")));
                let (code, out, said) = run(command.env(variable, key));
                let text = out + &said;
                assert!(code == expected && text.contains("--tls-"), "{text}");
                assert!(!text.contains("c2VjcmV0"), "{text}");
            }
        }
    }
}

#[test]
fn key_in_place_of_the_system_roots_is_never_shown() {
    let server = Server::builder().tls(&Authority::new()).start();
    let secret = "c2VjcmV0/c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2";
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{secret}\n-----END PRIVATE KEY-----");
    for variable in ["SSL_CERT_FILE", "SSL_CERT_DIR"] {
        for key in [&*pem, secret] {
            let (code, _, said) = run(leasehold(&server.url(), &["ls"]).env(variable, key));
            assert!(code == 69 && !said.contains("c2VjcmV0"), "{said}");
        }
    }
}

#[test]
fn missing_file_is_named_by_its_flag() {
    let server = Server::start();
    let (code, _, said) = run(leasehold(&server.url(), &["ls"]).env("LEASEHOLD_TLS_CA", "/none"));
    assert!(
        code == 78 && said.contains("--tls-ca must be the path of a readable file: No such"),
        "{said}"
    );
}

#[test]
fn there_is_no_default_address() {
    let (code, out, said) = run(leasehold("", &LOCK).env_remove("REDIS_URL"));
    assert!(code == 64 && out.is_empty() && said.contains("set REDIS_URL"), "{said}");
}
