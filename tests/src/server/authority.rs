//! Creates certificates for tests.

use std::path::Path;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};
use redis::{Client, ClientTlsConfig, TlsCertificates};

/// A certificate authority for one test. Clones are the same authority.
#[derive(Clone)]
pub struct Authority {
    root: Arc<Issuer<'static, KeyPair>>,
    certificate: String,
}

impl Authority {
    /// Creates an authority, and installs a crypto provider for this process.
    #[must_use]
    pub fn new() -> Self {
        // An error means that a provider is already installed.
        #[expect(deprecated, reason = "the provider of the command, which compiles quickly")]
        rustls::crypto::ring::default_provider().install_default().ok();
        let mut parameters = CertificateParams::new([]).expect("no names");
        parameters.distinguished_name.push(DnType::CommonName, "test authority");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = parameters.self_signed(&key).expect("a certificate").pem();
        Self { root: Arc::new(Issuer::new(parameters, key)), certificate }
    }

    /// A client for this URL (`rediss://…`) that trusts this authority, and has no certificate itself.
    #[must_use]
    pub fn client(&self, url: &str) -> Client {
        client(url, TlsCertificates { client_tls: None, root_cert: Some(self.root_pem()) })
    }

    /// A client for this URL that trusts this authority, and has a certificate from it.
    #[must_use]
    pub fn client_with_certificate(&self, url: &str) -> Client {
        client(url, self.certificates())
    }

    /// The settings of a client that trusts this authority, and has a certificate from it.
    #[must_use]
    pub fn certificates(&self) -> TlsCertificates {
        let (client_cert, client_key) = self.issue("a client");
        let [client_cert, client_key] = [client_cert, client_key].map(String::into_bytes);
        let client_tls = Some(ClientTlsConfig { client_cert, client_key });
        TlsCertificates { client_tls, root_cert: Some(self.root_pem()) }
    }

    /// Writes the root certificate, and a certificate and a key for a server with this host name or IP address. Returns
    /// the server's options for the three files.
    pub(super) fn write_files(
        &self,
        name: &str,
        folder: &Path,
    ) -> Vec<(&'static str, std::path::PathBuf)> {
        let (certificate, key) = self.issue(name);
        let files = [
            ("--tls-ca-cert-file", "ca.pem", &self.certificate),
            ("--tls-cert-file", "server.pem", &certificate),
            ("--tls-key-file", "server.key", &key),
        ];
        files
            .map(|(option, file, text)| {
                let file = folder.join(file);
                std::fs::write(&file, text).expect("a folder of the test");
                (option, file)
            })
            .into()
    }

    fn issue(&self, name: &str) -> (String, String) {
        self.sign(&CertificateParams::new([name.replace(' ', "-")]).expect("a name or an address"))
    }

    /// A certificate with these parameters and its new key, both as PEM.
    #[must_use]
    pub fn sign(&self, parameters: &CertificateParams) -> (String, String) {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = parameters.signed_by(&key, &*self.root).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }

    /// Its own certificate, for clients that read it from a file.
    #[must_use]
    pub fn root_pem(&self) -> Vec<u8> {
        self.certificate.clone().into_bytes()
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authority(..)")
    }
}

fn client(url: &str, certificates: TlsCertificates) -> Client {
    Client::build_with_tls(url, certificates).expect("certificates, and a URL with TLS")
}
