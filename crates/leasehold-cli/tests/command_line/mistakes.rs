//! Ordinary mistakes get a message that names their cause.

use std::os::unix::fs::PermissionsExt;

use leasehold::{Name, Semaphore};
use leasehold_tests::scene::{mutex, session};
use leasehold_tests::{ClosedPort, Server, eventually};

use crate::running::PATIENCE;
use crate::{PROGRAM, ended, leasehold, read};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test]
async fn change_of_an_unknown_name_gets_a_warning() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let _permit = Semaphore::new(&session, "gpu", 4).unwrap().acquire().await.unwrap();
    ended(&server, &words("latch arm shards 2"));
    ended(&server, &words("job-queue push mail acme x"));
    for (line, name) in [
        ("limit NAME 2", "gpu"),
        ("pause NAME 1s", "gpu"),
        ("latch reset NAME", "shards"),
        ("job-queue pause NAME 1s", "mail"),
    ] {
        let right = line.replace("NAME", name);
        let mistyped = line.replace("NAME", &format!("typo{}", line.len()));
        let misplaced = format!("--prefix other{}: {right}", line.len());
        for (line, is_wrong) in [(mistyped, true), (misplaced, true), (right, false)] {
            let (code, _, said) = ended(&server, &words(&line));
            let warns = said.contains("check its name and --prefix");
            assert_eq!((code, warns), (0, is_wrong), "{line}: {said}");
        }
    }
}

#[test]
fn repeated_typo_gets_a_warning_too() {
    let server = Server::start();
    for line in ["limit gpo 2", "limit gpo 3", "pause gpo 1m"] {
        let (code, _, said) = ended(&server, &words(line));
        assert!(code == 0 && said.contains("check its name"), "{line}: {said}");
    }
}

#[tokio::test]
async fn change_of_a_pasted_name_gets_its_spelling() {
    let server = Server::start();
    let session = session(&server.url()).await;
    let _permit = Semaphore::new(&session, "gpu ", 4).unwrap().acquire().await.unwrap();
    for line in ["resume NAME", "limit NAME", "limit NAME 2", "pause NAME 1s"] {
        let (_, _, said) = ended(&server, &words(&line.replace("NAME", r"gpu\u{20}")));
        assert!(said.contains("type -- 'gpu '"), "{line}: {said}");
    }
}

#[test]
fn forever_is_a_wait() {
    let server = Server::start();
    ended(&server, &words("latch arm open 0 --allow-empty"));
    for verb in ["lock a", "semaphore a -N 1", "latch wait open"] {
        let line = format!("{verb} --wait forever -- echo ran");
        assert_eq!(ended(&server, &words(&line)), (0, "ran\n".into(), String::new()), "{line}");
    }
}

#[test]
fn script_with_carriage_returns_is_not_called_missing() {
    let (server, folder) = (Server::start(), tempfile::tempdir().unwrap());
    let script = folder.path().join("job");
    std::fs::write(&script, "#!/bin/sh\r\necho ran\r\n").unwrap();
    std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).unwrap();
    for (program, cause) in [("./job", "#! line"), ("job", "#! line"), ("./none", "No such file")] {
        let mut command = leasehold(&server.url(), &["lock", "a", "--", program]);
        let output = command.current_dir(&folder).env("PATH", folder.path()).output().unwrap();
        let (code, _, said) = read(&output);
        assert!(code == 127 && said.contains(cause), "{program}: {code}: {said}");
    }
}

#[test]
fn huge_certificate_file_is_refused() {
    let closed = ClosedPort::reserve();
    let url = closed.url().replace("redis:", "rediss:");
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len((16 << 20) + 1).unwrap();
    let path = file.path().to_str().unwrap();
    let in_address = format!("{url}?ssl_ca_certs={path}");
    for (url, arguments, expected) in
        [(&url, &["ls", "--tls-ca", path][..], 78), (&in_address, &["ls"], 64)]
    {
        let (code, _, said) = read(&leasehold(url, arguments).output().unwrap());
        assert!(code == expected && said.contains("more than 16 MiB"), "{code}: {said}");
    }
}

#[test]
fn no_message_repeats_a_control_character() {
    let server = Server::start();
    for line in [
        "lock a -- true\r",
        "lock a -- true\nforged",
        "lock a --wait 5x\r -- true",
        "lock a --wait 1M\r -- true",
        "lock a --kind fair\r -- true",
        "inspect a --all\r",
        "ls\r",
    ] {
        let (_, _, said) = ended(&server, &words(line));
        assert!(!said.contains('\r') && !said.contains("\nforged"), "{said:?}");
        assert!(said.contains(r"\r") || said.contains(r"\nforged"), "{said:?}");
    }
    let help = leasehold(&server.url(), &["--help"]).env("LEASEHOLD_PREFIX", "app:\r").output();
    assert!(!help.unwrap().stdout.contains(&b'\r'));
}

#[tokio::test]
async fn lock_tables_show_hidden_characters_of_names() {
    let server = Server::start();
    let session = session(&server.url()).await;
    for (name, shown) in [
        (Name::new("acme "), r"acme\u{20}"),
        (Name::new("CORP\\jobs\r"), r"CORP\\jobs\r"),
        (Name::new("order\u{200f}:17"), r"order\u{200f}:17"),
        (Name::in_group(" shop", "a\u{200b}"), r"\u{20}shop/a\u{200b}"),
    ] {
        let guard = leasehold::Mutex::new(&session, name).unwrap().acquire().await.unwrap();
        let (_, table, _) = ended(&server, &["ls"]);
        assert!(table.contains(shown), "{table:?}");
        let (_, _, said) = ended(&server, &["inspect", shown]);
        let hint = said.lines().find_map(|line| line.split_once("; type ")).expect(&said).1;
        let found =
            crate::snippets::succeeds(&server.url(), &format!("leasehold inspect {hint}")).await;
        assert!(found.contains(shown), "{hint}: {found}");
        guard.release().await.unwrap();
    }
    let _plain = mutex(&session, r"CORP\Zürich b", Default::default()).acquire().await.unwrap();
    assert!(ended(&server, &["ls"]).1.contains(r"CORP\Zürich b"));
}

#[test]
fn pasted_key_with_a_space_cannot_hit_its_neighbour() {
    let server = Server::start();
    for key in ["acme", "acme "] {
        assert_eq!(ended(&server, &["job-queue", "push", "q", key, "x"]).0, 0);
    }
    let (_, table, _) = ended(&server, &words("job-queue keys q"));
    let keys = Vec::from_iter(table.lines().skip(1).filter_map(|row| row.split(' ').next()));
    assert_eq!(keys, ["acme", r"acme\u{20}"]);
    let (code, _, said) = ended(&server, &["job-queue", "clear", "q", keys[1]]);
    assert!(code == 1 && said.contains("type 'acme '"), "{code}: {said}");
    assert_eq!(crate::job_queue::read(&server, r"jobs q acme\u{20}")["jobs"][0]["key"], "acme ");
}

#[tokio::test]
async fn lost_latch_names_both_causes() {
    let server = Server::start();
    ended(&server, &words("latch arm shards 2"));
    let mut command = tokio::process::Command::new(PROGRAM);
    command.args(["--url", &server.url(), "latch", "wait", "shards"]).kill_on_drop(true);
    let before = server.dbsize().await;
    let flush = async {
        eventually(PATIENCE, "it listens", async || server.dbsize().await > before).await;
        server.flushall().await;
    };
    let (output, ()) = tokio::join!(command.output(), flush);
    let (code, _, said) = read(&output.unwrap());
    assert!(code == 75 && said.contains("--expires") && said.contains("redis lost"), "{said}");
}
