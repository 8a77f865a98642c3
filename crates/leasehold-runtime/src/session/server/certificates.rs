//! Validates the user's TLS certificates and keys, after undoing what editors and environment variables do to PEM.

use std::io::{Error, Read};
use std::path::Path;

use redis::{Client, ClientTlsConfig, ConnectionAddr, ConnectionInfo, TlsCertificates};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::config_error::ConfigError;

/// Reads a file with certificates or a key. Stops early at a wrong file, which may be endless.
///
/// # Errors
/// If the file cannot be read, or has more than 16 MiB.
pub fn read_certificate_file(path: impl AsRef<Path>) -> std::io::Result<Vec<u8>> {
    const MAX_BYTES: u64 = 16 << 20;
    let mut contents = Vec::new();
    std::fs::File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut contents)?;
    if contents.len() as u64 > MAX_BYTES {
        return Err(Error::other("it has more than 16 MiB, which is too much for certificates"));
    }
    Ok(contents)
}

/// The first byte of a DER-encoded certificate or key.
const DER_SEQUENCE: u8 = 0x30;

/// Validates the certificates, and adds them to `settings`.
///
/// redis-rs treats a file without certificates as an empty list. The handshake would then fail with an error that does
/// not mention the file.
pub(super) fn add(
    settings: ConnectionInfo,
    given: &TlsCertificates,
) -> Result<ConnectionInfo, ConfigError> {
    if !matches!(settings.addr(), ConnectionAddr::TcpTls { .. }) {
        return Err(ConfigError::of_address("certificates need one that begins with rediss://"));
    }
    let root_cert = given.root_cert.as_deref().map(authorities).transpose()?;
    let client_tls = given.client_tls.as_ref().map(identity).transpose()?;
    let client = Client::build_with_tls(settings, TlsCertificates { client_tls, root_cert });
    // The key has passed rustls's parser. But native TLS, if it is compiled in too, supports fewer key formats.
    let client = client.map_err(|_| ConfigError::because("client_key", "is not supported"))?;
    Ok(client.get_connection_info().clone())
}

/// Validates the root certificates, and returns them as normalized PEM.
fn authorities(given: &[u8]) -> Result<Vec<u8>, ConfigError> {
    let (_, unusable) =
        RootCertStore::empty().add_parsable_certificates(certificates("root_cert", given)?);
    if unusable > 0 {
        return Err(ConfigError::because("root_cert", "contains a damaged certificate"));
    }
    Ok(normalize_pem(given).into())
}

/// Validates the client's certificate and key, and returns them as normalized PEM.
fn identity(given: &ClientTlsConfig) -> Result<ClientTlsConfig, ConfigError> {
    certificates("client_cert", &given.client_cert)?;
    let key = normalize_pem(&given.client_key);
    if PrivateKeyDer::from_pem_slice(key.as_bytes()).is_err() {
        let cause = if key.contains("ENCRYPTED") {
            "is encrypted: remove its passphrase with `openssl pkey`"
        } else {
            "contains no private key in PEM format"
        };
        return Err(ConfigError::because("client_key", cause));
    }
    Ok(ClientTlsConfig {
        client_cert: normalize_pem(&given.client_cert).into(),
        client_key: key.into(),
    })
}

fn certificates(
    setting: &'static str,
    given: &[u8],
) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let found: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(normalize_pem(given).as_bytes()).collect();
    let cause = match found {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) if given.first() == Some(&DER_SEQUENCE) => {
            "contains no PEM certificate: if it is DER, convert it with `openssl x509 -inform der`"
        }
        Ok(_) => "contains no PEM certificate",
        Err(_) => "contains a damaged certificate",
    };
    Err(ConfigError::because(setting, cause))
}

/// PEM is ASCII, so dropping all other bytes removes byte order marks and decodes UTF-16. Line breaks are restored
/// where they were escaped, or lost when files were joined.
fn normalize_pem(pem: &[u8]) -> String {
    let ascii = pem.iter().filter(|byte| (1..0x80).contains(*byte));
    let text: String = ascii.map(|byte| char::from(*byte)).collect();
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    text.lines().flat_map(|line| [line.trim(), "\n"]).collect()
}
