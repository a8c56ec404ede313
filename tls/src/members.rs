//! TLS to gRPC servers whose certificates are from an authority of their own.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use tokio_rustls::TlsConnector;
use wardkeep_proto::tls::{ClientTls, Io};

use crate::{
    HANDSHAKE_FAILED, TlsError, files,
    verify::{PROVIDER, check_signatures},
};

/// TLS for the members of a channel that are not nodes of the fleet. By default it trusts the system's authorities, and
/// shows no certificate. The files are in PEM. They are read for each new connection, so you can replace them.
///
/// ```no_run
/// use wardkeep_client::{Member, Replicated};
/// use wardkeep_tls::MemberTls;
///
/// # fn example() -> Result<(), wardkeep_proto::Error> {
/// let tls = MemberTls::default().authority("ca.pem").certificate("client.pem", "client.key");
/// tls.check()?;
/// let channel = Replicated::builder().members([Member::new("etcd", "dns:///etcd:2379")]).member_tls(tls).build()?;
/// # Ok(())
/// # }
/// ```
#[must_use]
#[derive(Clone, Debug, Default)]
pub struct MemberTls {
    authority: Option<PathBuf>,
    certificate: Option<(PathBuf, PathBuf)>,
    server_name: Option<String>,
    is_http1: bool,
}

impl MemberTls {
    /// Trusts only the authorities in this file. It can also have self-signed certificates of servers.
    pub fn authority(mut self, file: impl Into<PathBuf>) -> Self {
        self.authority = Some(file.into());
        self
    }

    /// Shows this certificate to servers that ask for one.
    pub fn certificate(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.certificate = Some((chain.into(), key.into()));
        self
    }

    /// Expects this name in the certificates of all servers, instead of the host of their address.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Asks servers for HTTP/1.1 instead of HTTP/2.
    #[doc(hidden)]
    pub fn for_http1(mut self) -> Self {
        self.is_http1 = true;
        self
    }

    /// Reads the files, as a connection would.
    ///
    /// # Errors
    /// Names the file that cannot be used, and why.
    pub fn check(&self) -> Result<(), TlsError> {
        self.name("localhost")?;
        self.config().map(drop)
    }

    fn name(&self, host: &str) -> Result<ServerName<'static>, TlsError> {
        let name = self.server_name.as_deref().unwrap_or(host);
        name.to_owned()
            .try_into()
            .map_err(|_| TlsError::Refused(format!("{name:?} is not a host name or an IP address")))
    }

    /// Blocks.
    fn config(&self) -> Result<ClientConfig, TlsError> {
        let trusted = match &self.authority {
            Some(path) => certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        if roots.is_empty() {
            let none = "this system has no root certificates; install them, or name the members' authority";
            let unusable = |path| TlsError::file(path, "it has no certificate that can be trusted");
            return Err(self.authority.as_ref().map_or_else(|| TlsError::Refused(none.to_owned()), unusable));
        }
        let config =
            ClientConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions();
        let config = config.map_err(|error| TlsError::Refused(error.to_string()))?;
        let config =
            config.dangerous().with_custom_certificate_verifier(Arc::new(Trusted { roots, trusted }));
        let mut config = match &self.certificate {
            None => config.with_no_client_auth(),
            Some((chain, key)) => {
                let secret = PrivateKeyDer::from_pem_slice(files::read_secret(key)?.as_bytes());
                let secret = secret.map_err(|_| {
                    TlsError::file(key, "it has no key in PEM; encrypted keys are not supported")
                })?;
                let unfit =
                    |why| TlsError::file(chain, format!("it cannot be used with {}: {why}", key.display()));
                config.with_client_auth_cert(certificates(chain)?, secret).map_err(unfit)?
            }
        };
        config.alpn_protocols = vec![if self.is_http1 { "http/1.1" } else { "h2" }.into()];
        Ok(config)
    }
}

impl ClientTls for MemberTls {
    fn connect(&self, io: Box<dyn Io>, host: &str) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let (this, name) = (self.clone(), self.name(host));
        Box::pin(async move {
            let config =
                tokio::task::spawn_blocking(move || this.config()).await?.map_err(io::Error::other)?;
            let handshake = TlsConnector::from(Arc::new(config)).connect(name.map_err(io::Error::other)?, io);
            let io = handshake.await.map_err(|why| io::Error::other(format!("{HANDSHAKE_FAILED}: {why}")))?;
            Ok(Box::new(io) as Box<dyn Io>)
        })
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(files::read(path)?.as_bytes()).collect();
    read.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| TlsError::file(path, "it has no certificate in PEM"))
}

/// The usual checks of a server's certificate, with one exception.
#[derive(Debug)]
struct Trusted {
    roots: RootCertStore,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Trusted {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (parsed, algorithms) =
            (ParsedCertificate::try_from(own)?, PROVIDER.signature_verification_algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)
        {
            // `openssl req -x509` marks a self-signed certificate as an authority. webpki refuses that for a server, after it
            // has checked the dates.
            Err(Error::InvalidCertificate(CertificateError::Other(_)))
                if self.trusted.iter().any(|it| it == own) => {}
            signed => signed?,
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    check_signatures!();
}
