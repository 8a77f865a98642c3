//! The `--tls-…` flags: reads the certificate files, and applies the settings to every `rediss://` address.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use leasehold::{ConfigError, Server};
use leasehold_runtime::engine::{escaped_except, read_certificate_file};
use redis::{Client, ClientTlsConfig, ConnectionAddr, IntoConnectionInfo, TlsCertificates};

use crate::failure::{CONFIG, Failure};
use crate::variables;

const INSECURE: &str = "LEASEHOLD_TLS_INSECURE";

#[derive(Args)]
pub(super) struct Tls {
    /// Certificates to trust in place of those of the system, as a PEM file of up to 16 MiB
    #[arg(long, value_name = "FILE", env = "LEASEHOLD_TLS_CA", hide_env_values = true, value_parser = any_path(), global = true)]
    tls_ca: Option<PathBuf>,
    /// Certificate to show to the server, as a PEM file of up to 16 MiB
    #[arg(long, value_name = "FILE", env = "LEASEHOLD_TLS_CERT", hide_env_values = true, value_parser = any_path(), global = true)]
    tls_cert: Option<PathBuf>,
    /// Key of that certificate, as a PEM file of up to 16 MiB
    #[arg(long, value_name = "FILE", env = "LEASEHOLD_TLS_KEY", hide_env_values = true, value_parser = any_path(), global = true)]
    tls_key: Option<PathBuf>,
    /// Accept any certificate, such as a self-signed one. Whoever can intercept the connection can then read the password
    #[arg(long, env = INSECURE, hide_env_values = true, value_parser = variables::switch(INSECURE), global = true)]
    tls_insecure: bool,
}

impl Tls {
    /// Applies the options to those servers that use TLS.
    pub(super) fn apply<'a>(
        &self,
        servers: impl Iterator<Item = &'a mut Server>,
    ) -> Result<(), Failure> {
        let certificates = self.certificates()?;
        if certificates.is_none() && !self.tls_insecure {
            return Ok(());
        }
        let mut is_used = false;
        for server in servers {
            let unusable = |_| Failure::usage("the address cannot be used");
            let settings = server.clone().into_connection_info().map_err(unusable)?;
            let mut address = settings.addr().clone();
            let ConnectionAddr::TcpTls { insecure, tls_params, .. } = &mut address else {
                continue;
            };
            is_used = true;
            if certificates.is_some() && tls_params.is_some() {
                return Err(Failure::usage(
                    "name all certificate files with --tls-…, or all in the address",
                ));
            }
            *insecure |= self.tls_insecure;
            if *insecure && given(self.tls_ca.as_deref()).is_some() {
                return Err(Failure::usage(
                    "--tls-ca has no effect with --tls-insecure or #insecure",
                ));
            }
            *server = (&Client::open(settings.set_addr(address)).map_err(unusable)?).into();
            if let Some(certificates) = &certificates {
                let with = server.clone().with_certificates(certificates);
                *server = with.map_err(|error| self.name_the_file(&error))?;
            }
        }
        if !is_used {
            return Err(Failure::usage("--tls-… is for addresses that begin with rediss://"));
        }
        Ok(())
    }

    fn certificates(&self) -> Result<Option<TlsCertificates>, Failure> {
        let [authority, certificate, key] =
            [&self.tls_ca, &self.tls_cert, &self.tls_key].map(|file| given(file.as_deref()));
        let root_cert = authority.map(|file| read("--tls-ca", file)).transpose()?;
        let client_tls = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(ClientTlsConfig {
                client_cert: read("--tls-cert", certificate)?,
                client_key: read("--tls-key", key)?,
            }),
            (None, None) => None,
            _ => return Err(Failure::usage("--tls-cert and --tls-key belong together")),
        };
        let is_any = root_cert.is_some() || client_tls.is_some();
        Ok(is_any.then_some(TlsCertificates { client_tls, root_cert }))
    }

    /// Rewords a certificate error to name the flag and its file instead of the library's setting.
    fn name_the_file(&self, error: &ConfigError) -> Failure {
        let (option, file) = match error.setting() {
            "root_cert" => ("--tls-ca", &self.tls_ca),
            "client_cert" => ("--tls-cert", &self.tls_cert),
            _ => ("--tls-key", &self.tls_key),
        };
        let file = file.clone().unwrap_or_default();
        let named = format!("{option} {}", escaped_except(&file.to_string_lossy(), &[]));
        Failure::new(CONFIG, error.message_with(|_| &named))
    }
}

/// A path parser that, unlike clap's, accepts an empty value.
fn any_path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(variables::path)
}

/// Treats an empty path, which is common for environment variables, as not given.
fn given(file: Option<&Path>) -> Option<&Path> {
    file.filter(|file| !file.as_os_str().is_empty())
}

fn read(option: &str, file: &Path) -> Result<Vec<u8>, Failure> {
    // I19: the user may have passed a private key instead of its path, so don't print it.
    let unreadable = |error| format!("{option} must be the path of a readable file: {error}");
    read_certificate_file(file).map_err(|error| Failure::new(CONFIG, unreadable(error)))
}
