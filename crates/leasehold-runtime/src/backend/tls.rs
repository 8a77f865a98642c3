//! Turns the TLS errors of redis-rs and rustls into messages that a user can act on, and checks for a crypto provider.

use std::error::Error;
use std::sync::Arc;

use redis::{ErrorKind, RedisError};
#[cfg(unix)]
use rustix::io::Errno;

/// Why the settings for TLS cannot work with any server. The client library finds out only when it connects.
pub(super) fn unusable_setting(error: &RedisError) -> Option<String> {
    const CAUSES: [(&str, &str); 3] = [
        (
            "tls-rustls-insecure",
            "skipping verification needs the feature tls-rustls-insecure of the crate redis",
        ),
        ("KeyMismatch", "the client's key does not belong to its certificate"),
        ("TLS parameters", "rustls does not support the client's key or certificate"),
    ];
    if has_unreadable_root(error) {
        let error = without_key(error.to_string());
        return Some(format!(
            "the system's root certificates cannot be loaded ({error}); repair them, or set SSL_CERT_FILE to a \
             readable file and unset SSL_CERT_DIR"
        ));
    }
    let text = (error.kind() == ErrorKind::InvalidClientConfig).then(|| error.to_string())?;
    match look_up(&FLAWS, &text) {
        Some(flaw) => Some(format!("the client's certificate {flaw}; {}", recipe("client"))),
        None => look_up(&CAUSES, &text).map(str::to_owned),
    }
}

/// I19: the error quotes a path, in whose place the user may have given a private key.
fn without_key(error: String) -> String {
    /// The shortest keys have 32 bytes, and base64 has no dot.
    const MIN_KEY_LENGTH: usize = 43;
    let Some((cause, quoted)) = error.split_once(" at '") else { return error };
    let path = std::path::Path::new(quoted.rsplit_once('\'').map_or(quoted, |(path, _)| path));
    let has_extension = path.extension().is_some_and(|it| it.len() <= 4);
    let is_path =
        path.as_os_str().len() < MIN_KEY_LENGTH || has_extension || path.symlink_metadata().is_ok();
    if is_path {
        error
    } else {
        format!("{cause}; the path is not repeated because it may be a key")
    }
}

/// redis-rs loads the system's root certificates even if it has others, and gives up at the first that it cannot read.
fn has_unreadable_root(error: &RedisError) -> bool {
    /// How the errors of rustls-native-certs begin.
    const STEPS: [&str; 4] = [
        "failed to read PEM from file",
        "failed to open file",
        "opening directory",
        "reading directory entries",
    ];
    let text = error.to_string();
    let cause = error.source().and_then(Error::source).and_then(|it| it.downcast_ref());
    STEPS.iter().any(|step| text.starts_with(step)) && !cause.is_some_and(is_shortage)
}

/// Whether memory or file descriptors have run out, which can pass.
fn is_shortage(error: &std::io::Error) -> bool {
    #[cfg(unix)]
    if let Some(Errno::MFILE | Errno::NFILE) = Errno::from_io_error(error) {
        return true;
    }
    error.kind() == std::io::ErrorKind::OutOfMemory
}

/// Flaws for which rustls rejects a certificate even if a trusted authority signed it. They are matched by their names
/// in the error, because most of them have no enum variant.
const FLAWS: [(&str, &str); 8] = [
    ("UnsupportedCertVersion", "has X.509 version 1, and rustls needs version 3"),
    ("CaUsedAsEndEntity", "is marked as that of an authority (CA:TRUE)"),
    ("presented: []", "has no subjectAltName, and rustls ignores the common name"),
    ("InvalidPurpose", "is not for servers, because its extendedKeyUsage lacks serverAuth"),
    ("InvalidCertificate(Expired", "has expired"),
    ("CriticalExtension", "has a critical extension that rustls does not know"),
    (
        "UnsupportedSignatureAlgorithm",
        "is signed with an algorithm that rustls refuses, such as SHA-1",
    ),
    ("BadEncoding", "is malformed"),
];

/// How to make a certificate without those flaws.
fn recipe(file: &str) -> String {
    format!(
        "make a new one, for example with `openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN={file} \
         -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST -keyout {file}.key -out {file}.crt` \
         (IP:HOST for an IP address; -CA and -CAkey have your authority sign it)"
    )
}

fn look_up(table: &[(&str, &'static str)], text: &str) -> Option<&'static str> {
    table.iter().find(|(phrase, _)| text.contains(phrase)).map(|(_, meaning)| *meaning)
}

/// The error of the socket or of TLS, which the client library wraps.
pub(super) fn io_error(error: &RedisError) -> Option<&std::io::Error> {
    error.source()?.downcast_ref::<Arc<dyn Error + Send + Sync>>()?.downcast_ref()
}

/// Whether rustls has a crypto provider. Without one it panics at the first connection, on the session's thread, so the
/// user would not learn the reason.
#[cfg(feature = "tokio-rustls-comp")]
#[allow(deprecated, reason = "since rustls 0.23.49, but redis-rs makes this very call")]
pub(super) fn has_crypto_provider() -> bool {
    // If rustls was built with exactly one provider it uses that one. The only way to find out is to try.
    rustls::crypto::CryptoProvider::get_default().is_some()
        || std::panic::catch_unwind(|| drop(rustls::ClientConfig::builder())).is_ok()
}

/// Explains why either side has rejected the TLS handshake, such as an untrusted certificate. `None` for other errors.
#[cfg(feature = "tokio-rustls-comp")]
pub(super) fn refusal(error: &RedisError) -> Option<String> {
    const UNTRUSTED: &str = "no trusted authority has signed the server's certificate";
    const UNACCEPTED: &str = "the server does not accept the client's certificate";
    const CAUSES: [(&str, &str); 10] = [
        ("UnknownIssuer", UNTRUSTED),
        ("BadSignature", UNTRUSTED),
        (
            "NotValidYet",
            "the server's certificate is not valid yet, or this machine's clock is behind",
        ),
        ("InvalidContentType", "that port does not speak TLS"),
        ("AlertReceived(CertificateRequired", "the server wants a certificate from the client"),
        ("AlertReceived(UnknownCA", UNACCEPTED),
        ("AlertReceived(BadCertificate", UNACCEPTED),
        ("AlertReceived(CertificateExpired", UNACCEPTED),
        ("AlertReceived(DecryptError", UNACCEPTED),
        (
            "AlertReceived(UnsupportedCertificate",
            "the server does not accept this kind of certificate from the client; its extendedKeyUsage needs clientAuth",
        ),
    ];
    let cause = io_error(error)?.get_ref()?.downcast_ref::<rustls::Error>()?;
    let name = format!("{cause:?}");
    if look_up(&CAUSES, &name) == Some(UNTRUSTED) {
        reload_system_roots();
    }
    Some(match (look_up(&FLAWS, &name), look_up(&CAUSES, &name)) {
        (Some(flaw), _) => format!("the server's certificate {flaw}; {}", recipe("server")),
        (None, Some(meaning)) => format!("{meaning} ({cause})"),
        (None, None) => cause.to_string(),
    })
}

/// Makes redis-rs read the system's root certificates again, because the server may have a new authority. That takes
/// milliseconds, so the process does it at most once a second.
#[cfg(feature = "tokio-rustls-comp")]
#[allow(dead_code, unused_imports, clippy::wildcard_imports, reason = "see the comment below")]
fn reload_system_roots() {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::UNIX_EPOCH;

    static LAST_SECOND: AtomicU64 = AtomicU64::new(0);
    // redis-rs has this function only with some of its features, which any crate can change. If it does, it hides this one.
    fn invalidate_cert_bundle() {}
    let second = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    if LAST_SECOND.swap(second, Ordering::Relaxed) != second {
        use redis::*;
        invalidate_cert_bundle();
    }
}

/// Native TLS needs no provider.
#[cfg(not(feature = "tokio-rustls-comp"))]
pub(super) fn has_crypto_provider() -> bool {
    true
}

/// Only the errors of rustls can be recognised.
#[cfg(not(feature = "tokio-rustls-comp"))]
pub(super) fn refusal(_: &RedisError) -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the error text of redis-rs. The workspace enables that feature, so no real connection in a test fails this
    /// way.
    #[test]
    fn missing_feature_is_named() {
        let text = "Cannot create insecure client without tls-rustls-insecure feature";
        let cause = unusable_setting(&(ErrorKind::InvalidClientConfig, text).into()).unwrap();
        assert!(cause.starts_with("skipping verification needs the feature"), "{cause}");
    }
}
