//! TLS to PostgreSQL, with libpq's `sslmode` and `sslrootcert`.

use std::{path::PathBuf, sync::Arc};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

/// With `roots`, the server's certificate and its name are checked in every mode. Without, libpq does not check either.
pub(super) fn connector(
    mode: Option<&str>,
    roots: Option<PathBuf>,
) -> Result<(SslMode, MakeRustlsConnect), String> {
    let mode = match mode.unwrap_or(if roots.is_some() { "verify-full" } else { "prefer" }) {
        "disable" => SslMode::Disable,
        "allow" | "prefer" => SslMode::Prefer,
        "require" => SslMode::Require,
        "verify-ca" | "verify-full" if roots.is_some() => SslMode::Require,
        mode @ ("verify-ca" | "verify-full") => {
            return Err(format!(
                "sslmode={mode} needs sslrootcert=FILE, the authority of the server's certificate"
            ));
        }
        other => {
            return Err(format!("sslmode={other} is not known; use disable, prefer, require or verify-full"));
        }
    };
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, but builds much faster than aws-lc")]
    let provider = Arc::new(ring::default_provider());
    let anyone = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = match roots {
        None => builder.dangerous().with_custom_certificate_verifier(anyone),
        Some(file) => {
            let read = CertificateDer::pem_file_iter(&file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(
                read.map_err(|why| format!("cannot read {}: {why}", file.display()))?,
            );
            builder.with_root_certificates(roots)
        }
    };
    Ok((mode, MakeRustlsConnect::new(builder.with_no_client_auth())))
}

/// Encrypts, but does not check who the server is.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
