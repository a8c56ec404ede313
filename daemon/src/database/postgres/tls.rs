//! TLS to PostgreSQL, with libpq's `sslmode`, `sslrootcert`, `sslcert` and `sslkey`.

use std::{net::IpAddr, path::Path, sync::Arc};

use rustls::{
    ClientConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;
use wardkeep_tls::PROVIDER;

use super::{settings::Settings, trust::Trust};

/// How to encrypt, with the files as they are now.
pub(super) struct Tls {
    pub(super) mode: SslMode,
    /// Whether the server's certificate is checked.
    pub(super) verifies: bool,
    /// It is checked only because the server's address is public.
    pub(super) is_due_to_address: bool,
    pub(super) connector: MakeRustlsConnect,
}

/// Whether only a private network leads to this address.
fn is_private(address: &IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            // 100.64.0.0/10, which VPNs use.
            let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
            ip.is_loopback() || ip.is_unspecified() || ip.is_private() || ip.is_link_local() || is_shared
        }
        IpAddr::V6(ip) => {
            ip.is_loopback() || ip.is_unspecified() || ip.is_unique_local() || ip.is_unicast_link_local()
        }
    }
}

impl Tls {
    /// If there are roots, the server's certificate is checked in every mode. Its name is checked with `verify-full`,
    /// which is the default if `sslrootcert` is given, or if one of the server's `addresses` is public.
    pub(super) fn read(settings: &Settings, addresses: &[IpAddr]) -> Result<Self, String> {
        let has_roots = settings.get("sslrootcert").is_some();
        let is_due_to_address =
            !has_roots && settings.get("sslmode").is_none() && !addresses.iter().all(is_private);
        let default = if has_roots || is_due_to_address { "verify-full" } else { "prefer" };
        let name = settings.get("sslmode").unwrap_or(default);
        let mode = match name {
            "disable" => SslMode::Disable,
            "allow" | "prefer" => SslMode::Prefer,
            "require" | "verify-ca" | "verify-full" => SslMode::Require,
            _ => {
                return Err(format!(
                    "sslmode={name} is not known; use disable, prefer, require or verify-full"
                ));
            }
        };
        let file = |key, default| settings.file(key, default).filter(|_| mode != SslMode::Disable);
        // With `prefer`, libpq goes on without TLS if the check fails. So roots that nobody has named protect nothing.
        let source = file("sslrootcert", ".postgresql/root.crt")
            .filter(|_| mode == SslMode::Require || has_roots)
            .or_else(|| is_due_to_address.then(|| "system".into()));
        let roots = match &source {
            Some(file) if file == Path::new("system") => system_roots(name)?,
            Some(file) => certificates(settings, file)?,
            None if name.starts_with("verify") => {
                return Err(format!("sslmode={name} needs sslrootcert=FILE or sslrootcert=system"));
            }
            None => Vec::new(),
        };
        let verifies = !roots.is_empty();
        let trust = Trust {
            roots,
            source: format!("sslrootcert={}", source.unwrap_or_default().display()),
            checks_name: name == "verify-full",
            algorithms: PROVIDER.signature_verification_algorithms,
        };
        let builder =
            ClientConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trust));
        let mut config = match file("sslcert", ".postgresql/postgresql.crt") {
            Some(own) => {
                let key = file("sslkey", ".postgresql/postgresql.key").ok_or("sslcert needs sslkey=FILE")?;
                builder.with_client_cert_resolver(Arc::new(identity(settings, &own, &key)?))
            }
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = settings.get("sslsni") != Some("0");
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(Self { mode, verifies, is_due_to_address, connector: MakeRustlsConnect::new(config) })
    }
}

fn certificates(settings: &Settings, file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = settings.text(file, wardkeep_config::input::file)?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    read.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| format!("{} has no certificate in PEM", file.display()))
}

fn system_roots(mode: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    if mode != "verify-full" {
        return Err(
            "sslrootcert=system needs sslmode=verify-full, because anyone can get a public certificate"
                .into(),
        );
    }
    let roots = Some(rustls_native_certs::load_native_certs().certs).filter(|roots| !roots.is_empty());
    roots.ok_or_else(|| "this system has no root certificates; install them, or set SSL_CERT_FILE".to_owned())
}

/// rustls itself would refuse a certificate of version 1.
fn identity(settings: &Settings, certificate: &Path, key: &Path) -> Result<SingleCertAndKey, String> {
    let text = settings.text(key, |key| wardkeep_tls::read_secret(key).map_err(|error| error.to_string()))?;
    let read = PrivateKeyDer::from_pem_slice(text.as_bytes()).ok();
    let signer = read.and_then(|key| PROVIDER.key_provider.load_private_key(key).ok());
    let signer = signer
        .ok_or_else(|| format!("{} has no key in PEM; encrypted keys are not supported", key.display()))?;
    Ok(CertifiedKey::new(certificates(settings, certificate)?, signer).into())
}
