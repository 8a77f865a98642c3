//! Addresses, certificates and labels as people give them. The library's tests have the full lists.

use leasehold_tests::topology::Cluster;
use leasehold_tests::{Authority, ClosedPort, Server};

use crate::{ended, leasehold, read};

/// The exit code of a command under a lock, and what the program has said.
fn lock(url: &str, options: &[&str]) -> (i32, String) {
    let mut command = leasehold(url, options);
    let command = command.env("LEASEHOLD_SENTINEL", "").args(["lock", "a", "--", "true"]);
    let (code, _, said) = read(&command.output().expect("the program"));
    assert!(!said.contains("hush"), "I19: {said}");
    (code, said)
}

#[track_caller]
fn assert_ends((code, said): (i32, String), expected: i32, words: &str) {
    assert!(code == expected && said.contains(words), "{code}: {said}");
}

#[test]
fn addresses_work_or_name_their_cause() {
    let server = Server::builder().password("hush,x").start();
    let url = server.url();
    for url in [url.clone(), format!("\"{url}\"\r"), format!("{url},")] {
        assert_ends(lock(&url, &[]), 0, "");
    }
    assert_ends(lock(&url, &["--map-address", ""]), 0, "");
    for (url, cause) in [
        (format!("{url}?db=3"), "write it in the path"),
        (format!("{url}?ssl=true"), "rediss://"),
        (url.replace(",x", "/x"), "percent-encoded"),
        (String::new(), "REDIS_URL: invalid address: it is empty"),
    ] {
        assert_ends(lock(&url, &[]), 64, cause);
    }
    assert_ends(lock(&url, &["--sentinel", "redis://:hush/x@orders"]), 64, "--sentinel: invalid");
}

#[test]
fn options_that_do_not_fit_name_the_remedy() {
    let closed = ClosedPort::reserve();
    let url = closed.url();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, Authority::new().certificates().root_cert.unwrap()).unwrap();
    let path = file.path().to_str().unwrap();
    let encrypted = url.replace("redis:", "rediss:");
    for (url, options, remedy) in [
        (&*format!("{url},{url}"), &[][..], "several addresses need --cluster"),
        (&url, &["--map-address", "a=b"], "--map-address needs --cluster"),
        (&url, &["--cluster", "--map-address", "a"], "write it as"),
        ("redis+unix:///none", &["--cluster"], "not Unix sockets"),
        (&format!("{encrypted}?ssl_ca_certs={path}"), &["--tls-ca", path], "all in the address"),
        (&format!("{encrypted}?ssl_keyfile={path}"), &[], "needs ssl_certfile"),
    ] {
        assert_ends(lock(url, options), 64, remedy);
    }
}

#[test]
fn misplaced_address_is_not_repeated() {
    let closed = ClosedPort::reserve();
    let url = format!("redis://:hush@{}", closed.addr());
    for arguments in [&["doctor", &url][..], &[&url], &["--connect-timeout", &url]] {
        assert_ends(lock(&closed.url(), arguments), 64, "after --url");
    }
}

#[test]
fn unverified_certificate_needs_an_explicit_option() {
    let server =
        Server::builder().password("hush").tls_as(&Authority::new(), "other.invalid").start();
    let url = server.url();
    assert_ends(lock(&url, &[]), 69, "--tls-insecure");
    assert_ends(lock(&format!("{url}?ssl_cert_reqs=none"), &[]), 69, "--tls-insecure");
    assert_ends(lock(&url, &["--tls-insecure"]), 0, "");
    assert_ends(lock(&format!("{url}#insecure"), &[]), 0, "");
    assert_ends(lock(&url.replace("rediss:", "redis:"), &["--tls-insecure"]), 64, "rediss://");
}

#[test]
fn failed_handshake_names_the_options_that_help() {
    let (authority, file) = (Authority::new(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, authority.root_pem()).unwrap();
    let trusting = ["--tls-ca", file.path().to_str().unwrap()];
    let demanding = Server::builder().arg("--tls-auth-clients", "yes");
    for (server, remedy) in [
        (Server::builder().tls(&Authority::new()), "; --tls-ca has to name the authority"),
        (
            Server::builder().tls_as(&authority, "other.invalid"),
            "; use a host that it is valid for",
        ),
        (demanding.tls(&authority), "; name one with --tls-cert and --tls-key"),
    ] {
        let server = server.start();
        assert_ends(lock(&server.url(), &trusting), 69, remedy);
    }
}

/// Many tutorials make a self-signed certificate like this. OpenSSL marks it as that of an authority.
#[test]
fn recipe_replaces_a_certificate_that_rustls_refuses() {
    let folder = tempfile::tempdir().unwrap();
    let [certificate, key] =
        ["server.crt", "server.key"].map(|it| folder.path().join(it).display().to_string());
    let lock_after = |recipe: &str| {
        let mut shell = std::process::Command::new("sh");
        let made = shell.args(["-c", recipe]).current_dir(&folder).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        let server = Server::builder().tls(&Authority::new()).arg("--tls-cert-file", &certificate);
        let server = server.arg("--tls-key-file", &key).start();
        lock(&server.url(), &["--tls-ca", &certificate])
    };
    let (code, said) = lock_after(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=redis -addext subjectAltName=IP:127.0.0.1 \
         -keyout server.key -out server.crt",
    );
    assert!(code == 69 && said.contains("CA:TRUE") && !said.contains("--tls-"), "{said}");
    let recipe = said.split('`').nth(1).unwrap().replace("DNS:HOST", "IP:127.0.0.1");
    assert_ends(lock_after(&recipe), 0, "");
}

#[test]
fn errors_about_certificates_name_the_file() {
    let authority = Authority::new();
    let (server, folder) =
        (Server::builder().tls(&authority).start(), tempfile::tempdir().unwrap());
    let file = |name: &str, contents: &[u8]| {
        std::fs::write(folder.path().join(name), contents).unwrap();
        folder.path().join(name).display().to_string()
    };
    let marked = file("marked", &[&b"\xef\xbb\xbf"[..], &authority.root_pem()].concat());
    let (url, empty) = (server.url().replace("rediss:", "VALKEYS:"), file("empty", b""));
    assert_ends(lock(&url, &["--tls-ca", &marked]), 0, "");
    assert_ends(
        lock(&url, &["--tls-ca", &empty]),
        78,
        &format!("--tls-ca {empty} contains no PEM"),
    );
    let without_key = ["--tls-cert", &marked, "--tls-key", &empty];
    assert_ends(
        lock(&url, &without_key),
        78,
        &format!("--tls-key {empty} contains no private key"),
    );
    assert_ends(lock(&url, &["--tls-ca=-----BEGIN hush"]), 78, "--tls-ca must be the path");
    assert_ends(lock(&url, &["--tls-ca", &marked, "--tls-insecure"]), 64, "no effect");
}

#[tokio::test]
async fn announced_addresses_are_mapped() {
    let cluster = Cluster::start(1, 0).await;
    let (url, real) = (&cluster.urls()[0], cluster.nodes()[0].addr());
    let closed = ClosedPort::reserve();
    let announce = ["CONFIG", "SET", "cluster-announce-port", &closed.addr().port().to_string()];
    leasehold_tests::scene::run_command(&cluster.nodes()[0], &announce).await;
    let rule = format!("{}={real}", closed.addr());
    assert_ends(lock(url, &["--cluster"]), 69, &closed.addr().to_string());
    assert_ends(lock(url, &["--cluster", "--map-address", &rule]), 0, "");
    assert_ends(lock(url, &["--map-address", &rule]), 64, "needs --cluster");
}

#[test]
fn label_of_the_holder_is_escaped() {
    let (server, program) = (Server::start(), env!("CARGO_BIN_EXE_leasehold"));
    let holder = ["lock", "a", "--label", "x\x1b[2J\nforged", "--"];
    let waiter = [program, "lock", "a", "--wait", "500ms", "--", "true"];
    let (code, _, said) = ended(&server, &[&holder[..], &waiter].concat());
    assert!(!said.contains('\x1b') && !said.contains("\nforged"), "{said:?}");
    assert_ends((code, said), 75, r"held by x\u{1b}[2J\nforged on");
}
