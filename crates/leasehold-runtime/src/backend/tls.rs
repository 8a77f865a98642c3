//! TLS checks and errors that the client library lacks.

use redis::{ErrorKind, RedisError};

/// Why the settings for TLS cannot work with any server. The client library finds out only when it connects.
pub(super) fn unusable_setting(error: &RedisError) -> Option<&'static str> {
    const CAUSES: [(&str, &str); 2] = [
        (
            "tls-rustls-insecure",
            "skipping verification needs the feature tls-rustls-insecure of the crate redis",
        ),
        (
            "TLS parameters",
            "the client's key does not belong to its certificate, or one of them is not supported",
        ),
    ];
    let text = (error.kind() == ErrorKind::InvalidClientConfig).then(|| error.to_string())?;
    CAUSES.iter().find(|(phrase, _)| text.contains(phrase)).map(|(_, cause)| *cause)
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

/// Whether one side refused the other: it does not trust the certificate, or they share no version of TLS.
#[cfg(feature = "tokio-rustls-comp")]
pub(super) fn is_refusal(error: &RedisError) -> bool {
    use std::error::Error;
    use std::sync::Arc;
    let cause =
        error.source().and_then(|cause| cause.downcast_ref::<Arc<dyn Error + Send + Sync>>());
    let inside = cause.and_then(|cause| cause.downcast_ref::<std::io::Error>());
    inside.and_then(std::io::Error::get_ref).is_some_and(|cause| cause.is::<rustls::Error>())
}

/// Native TLS needs no provider.
#[cfg(not(feature = "tokio-rustls-comp"))]
pub(super) fn has_crypto_provider() -> bool {
    true
}

/// Only the errors of rustls can be recognised.
#[cfg(not(feature = "tokio-rustls-comp"))]
pub(super) fn is_refusal(_: &RedisError) -> bool {
    false
}
