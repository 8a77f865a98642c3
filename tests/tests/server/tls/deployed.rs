//! TLS as it is deployed: certificates as people store them, and nodes that announce other addresses.

use leasehold::{BackendErrorKind, LockOptions, Server as Given, Session};
use leasehold_tests::scene::{TIMEOUT, mutex, run_command};
use leasehold_tests::topology::{Cluster, Sentinels};
use leasehold_tests::{Authority, ClosedPort, Server, eventually};
use redis::{ClientTlsConfig, RedisResult, TlsCertificates};

use super::{acquire_and_release, open, refused};

/// The authority's certificate, and a client's certificate and key.
fn files(authority: &Authority) -> [String; 3] {
    let TlsCertificates { client_tls, root_cert } = authority.certificates();
    let client = client_tls.expect("a client's certificate");
    [root_cert.expect("a root"), client.client_cert, client.client_key]
        .map(|pem| String::from_utf8(pem).expect("PEM"))
}

fn certificates([root_cert, client_cert, client_key]: [Vec<u8>; 3]) -> TlsCertificates {
    let client_tls = Some(ClientTlsConfig { client_cert, client_key });
    TlsCertificates { client_tls, root_cert: Some(root_cert) }
}

#[tokio::test]
async fn certificates_work_however_they_were_stored() {
    let authority = Authority::new();
    let server = Server::builder().arg("--tls-auth-clients", "yes").tls(&authority).start();
    let ways: [fn(&str) -> Vec<u8>; 5] = [
        |pem| format!("\u{feff}{}", pem.replace('\n', "\r\n")).into(),
        |pem| format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |pem| pem.replace('\n', "\\n").into(),
        |pem| format!("value: |\n  {}", pem.replace('\n', "\n  ")).into(),
        |pem| format!("-----BEGIN X-----\nAAAA\n-----END X-----{pem}").into(),
    ];
    for stored in ways {
        let stored = certificates(files(&authority).map(|pem| stored(&pem)));
        let server = Given::from(server.url()).with_certificates(&stored).unwrap();
        acquire_and_release(&open(Session::builder(server)).await).await;
    }

    let (folder, mut url) = (tempfile::tempdir().unwrap(), server.url() + "?");
    for (name, pem) in ["ssl_ca_certs", "ssl_certfile", "ssl_keyfile"].iter().zip(files(&authority))
    {
        std::fs::write(folder.path().join(name), pem).unwrap();
        url += &format!("{name}={}&", folder.path().join(name).display());
    }
    acquire_and_release(&open(Session::builder(url)).await).await;
}

#[tokio::test]
async fn unusable_certificates_name_their_cause() {
    let authority = Authority::new();
    let (server, good) = (Server::builder().tls(&authority).start(), files(&authority));
    let with = |place: usize, contents: &str| {
        let mut files = good.clone();
        files[place] = contents.to_owned();
        Given::from(server.url()).with_certificates(&certificates(files.map(Into::into)))
    };
    let block = |label, body| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    let commented: String = good[0].lines().flat_map(|line| ["# ", line, "\n"]).collect();
    let traditional = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA";
    for (place, contents, expected) in [
        (0, "", "root_cert contains no PEM certificate"),
        (0, &commented, "root_cert contains no PEM certificate"),
        (0, "0\u{2}\u{1}", "DER"),
        (0, &block("CERTIFICATE", "AAAA"), "root_cert contains a damaged certificate"),
        (1, &good[2], "client_cert contains no PEM certificate"),
        (1, &good[1][..100], "client_cert contains a damaged certificate"),
        (2, &good[1], "client_key contains no private key"),
        (2, &block("ENCRYPTED PRIVATE KEY", "AAAA"), "client_key is encrypted"),
        (2, &block("RSA PRIVATE KEY", traditional), "client_key is encrypted"),
    ] {
        let error = with(place, contents).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    let other_key = with(2, &files(&authority)[2]).unwrap();
    let (kind, text) = refused(Session::builder(other_key)).await;
    assert!(kind == BackendErrorKind::Tls && text.contains("does not belong"), "{text}");
    let plain = Given::from("redis://127.0.0.1/").with_certificates(&authority.certificates());
    assert_eq!(plain.unwrap_err().setting(), "address");
}

#[tokio::test]
async fn mapping_leads_to_the_host_of_the_certificate() {
    let authority = Authority::new();
    let node = Server::builder().arg("--cluster-enabled", "yes").arg("--tls-cluster", "yes");
    let node =
        node.arg("--cluster-announce-ip", "127.0.0.1").tls_as(&authority, "localhost").start();
    let named = authority.client(&node.url().replace("127.0.0.1", "localhost"));
    let mut connection = named.get_multiplexed_async_connection().await.unwrap();
    let slots: Vec<_> = (0..16_384).collect();
    redis::cmd("CLUSTER").arg("ADDSLOTS").arg(slots).exec_async(&mut connection).await.unwrap();

    let (kind, text) = refused(Session::cluster_builder([&named])).await;
    assert!(kind == BackendErrorKind::Tls && text.contains("not valid for name"), "{text}");
    let mapped = |host: &str, port| (host.replace("127.0.0.1", "localhost"), port);
    let builder = Session::cluster_builder([&named]).map(|it| it.map_addresses(mapped));
    acquire_and_release(&open(builder).await).await;
}

async fn ask(node: &Server, words: &[&str]) -> RedisResult<String> {
    redis::cmd(words[0]).arg(&words[1..]).query_async(&mut node.connection().await).await
}

#[tokio::test]
async fn mapping_applies_to_redirects() {
    let (cluster, closed) = (Cluster::start(2, 0).await, ClosedPort::reserve());
    let (name, nodes) = (&cluster.name_for_each_master("a").await[0], cluster.nodes());
    let (announced, real) = (closed.addr().port(), nodes[1].addr().port());
    run_command(&nodes[1], &["CONFIG", "SET", "cluster-announce-port", &announced.to_string()])
        .await;
    let is_known = async || {
        let known = ask(&nodes[0], &["CLUSTER", "NODES"]).await.unwrap();
        known.contains(&format!("{}@", closed.addr()))
    };
    eventually(TIMEOUT, "the first node knows the announced port", is_known).await;
    let mapped =
        move |host: &str, port| (host.to_owned(), if port == announced { real } else { port });
    let builder = Session::cluster_builder([nodes[0].url()]).map(|it| it.map_addresses(mapped));
    let lock = mutex(&open(builder).await, name, LockOptions::default());

    let slot = redis::cmd("CLUSTER").arg("KEYSLOT").arg(name).clone();
    let slot: u16 = slot.query_async(&mut nodes[0].connection().await).await.unwrap();
    let target = ask(&nodes[1], &["CLUSTER", "MYID"]).await.unwrap();
    for node in nodes.iter().rev() {
        run_command(node, &["CLUSTER", "SETSLOT", &slot.to_string(), "NODE", &target]).await;
    }
    lock.acquire().await.unwrap().release().await.unwrap();
    assert_eq!((nodes[0].dbsize().await, nodes[1].dbsize().await), (0, 1));
}

/// Such nodes announce `?`. Redis 6 lacks the setting, and announces IP addresses.
#[tokio::test]
async fn nodes_without_their_host_names_are_found() {
    let cluster = Cluster::start(2, 0).await;
    let names = cluster.name_for_each_master("a").await;
    for node in cluster.nodes() {
        drop(ask(node, &["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"]).await);
    }
    let session = open(Session::cluster_builder([cluster.nodes()[0].url()])).await;
    for name in names {
        let lock = mutex(&session, &name, LockOptions::default());
        lock.acquire().await.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn mapping_applies_to_the_master_but_not_to_sentinels() {
    let authority = Authority::new();
    let (sentinels, closed) = (Sentinels::start_with_tls(&authority).await, ClosedPort::reserve());
    let (sentinel, real) = (&sentinels.sentinels()[0], sentinels.servers()[0].addr().port());
    let announced = closed.addr().port();
    run_command(
        sentinel,
        &["SENTINEL", "MONITOR", "far", "127.0.0.1", &announced.to_string(), "2"],
    )
    .await;
    let builder = || {
        let master = authority.client("rediss://far/");
        Session::sentinel_builder([&authority.client(&sentinel.url())], &master)
    };
    assert_eq!(refused(builder()).await.0, BackendErrorKind::Unreachable);
    let mapped = move |host: &str, _| (host.to_owned(), real);
    acquire_and_release(&open(builder().map(|it| it.map_addresses(mapped))).await).await;
}
