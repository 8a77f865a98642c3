//! Certificates that rustls refuses although their authority is trusted.

use leasehold::{BackendErrorKind, Server as Given, Session};
use leasehold_tests::{Authority, Server};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, IsCa,
    date_time_ymd,
};

use super::refused;

const RECIPE: &str = "openssl req -x509";

/// A certificate and its key from this authority, for 127.0.0.1.
fn issued(authority: &Authority, change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
    let mut parameters = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
    change(&mut parameters);
    authority.sign(&parameters)
}

/// Replaces bytes in a certificate, for flaws that rcgen cannot produce. rustls notices them before the wrong signature.
fn edited((certificate, key): (String, String), from: &[u8], to: &[u8]) -> (String, String) {
    let mut der = pem::parse(certificate).expect("PEM").into_contents();
    assert!(der.windows(from.len()).any(|it| it == from), "nothing to replace");
    while let Some(at) = der.windows(from.len()).position(|it| it == from) {
        der[at..at + to.len()].copy_from_slice(to);
    }
    (pem::encode(&pem::Pem::new("CERTIFICATE", der)), key)
}

fn of_version_1(authority: &Authority) -> (String, String) {
    edited(issued(authority, |_| {}), b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x00")
}

/// Why no session opens on a server with this certificate and key.
async fn refusal(authority: &Authority, (certificate, key): (String, String)) -> String {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, certificate + &key).expect("a file");
    let path = file.path().to_string_lossy();
    let server = Server::builder().tls(authority).arg("--tls-cert-file", &path);
    let server = server.arg("--tls-key-file", &path).start();
    let (kind, text) = refused(Session::builder(&authority.client(&server.url()))).await;
    assert_eq!(kind, BackendErrorKind::Tls, "{text}");
    text
}

#[tokio::test]
async fn error_names_the_flaw_and_a_recipe() {
    let authority = Authority::new();
    let with = |change: fn(&mut CertificateParams)| issued(&authority, change);
    let mut unknown = CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0]);
    unknown.set_criticality(true);
    let (sha_256, sha_224) =
        (b"\x2a\x86\x48\xce\x3d\x04\x03\x02", b"\x2a\x86\x48\xce\x3d\x04\x03\x01");
    for (certificate, flaw) in [
        (of_version_1(&authority), "X.509 version 1"),
        (with(|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)), "CA:TRUE"),
        (with(|it| it.subject_alt_names.clear()), "has no subjectAltName"),
        (
            with(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
            "serverAuth",
        ),
        (with(|it| it.not_after = date_time_ymd(2001, 1, 1)), "has expired"),
        (issued(&authority, |it| it.custom_extensions.push(unknown)), "critical extension"),
        (edited(with(|_| {}), sha_256, sha_224), "algorithm that rustls"),
    ] {
        let text = refusal(&authority, certificate).await;
        assert!(text.contains(flaw) && text.contains(RECIPE), "{flaw}: {text}");
    }
}

#[tokio::test]
async fn sound_certificate_gets_no_recipe() {
    let authority = Authority::new();
    let other_host = CertificateParams::new(["other.invalid".to_owned()]).unwrap();
    for (certificate, cause) in [
        (authority.sign(&other_host), "not valid for name"),
        (issued(&Authority::new(), |_| {}), "no trusted authority"),
        (issued(&authority, |it| it.not_before = date_time_ymd(4000, 1, 1)), "clock"),
    ] {
        let text = refusal(&authority, certificate).await;
        assert!(text.contains(cause) && !text.contains(RECIPE), "{cause}: {text}");
    }
}

#[tokio::test]
async fn flaws_of_a_client_certificate_are_named() {
    let authority = Authority::new();
    let server = Server::builder().arg("--tls-auth-clients", "yes").tls(&authority).start();
    let with = |change: fn(&mut CertificateParams)| issued(&authority, change);
    let nonsense = |label| pem::encode(&pem::Pem::new(label, [0x30, 0]));
    let unaccepted = "the server does not accept the client's certificate";
    for ((certificate, key), cause) in [
        (of_version_1(&authority), "the client's certificate has X.509 version 1"),
        ((nonsense("CERTIFICATE"), with(|_| {}).1), "the client's certificate is malformed"),
        ((with(|_| {}).0, nonsense("PRIVATE KEY")), "rustls does not support the client's key"),
        (issued(&Authority::new(), |_| {}), unaccepted),
        (with(|it| it.not_after = date_time_ymd(2001, 1, 1)), unaccepted),
        (with(|it| it.not_before = date_time_ymd(4000, 1, 1)), unaccepted),
        (
            with(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
            "extendedKeyUsage needs clientAuth",
        ),
    ] {
        let mut certificates = authority.certificates();
        let client = certificates.client_tls.as_mut().unwrap();
        (client.client_cert, client.client_key) = (certificate.into(), key.into());
        let server = Given::from(server.url()).with_certificates(&certificates).unwrap();
        let (kind, text) = refused(Session::builder(server)).await;
        assert!(kind == BackendErrorKind::Tls && text.contains(cause), "{cause}: {text}");
    }
}
