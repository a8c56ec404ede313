//! One version of a machine's files, parsed and ready for handshakes.

use std::{path::Path, sync::Arc};

use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject as _},
    server::NoServerSessionStorage,
    sign::{CertifiedKey, SingleCertAndKey},
};
use wardkeep_proto::{identity::Identity, v1::CertificateFiles};

use crate::{
    certificate::Details,
    error::TlsError,
    files::{self, AUTHORITIES, CERTIFICATE, KEY},
    verify::{CheckedLater, PROVIDER, Trust},
};

#[derive(Clone)]
pub(crate) struct Loaded {
    pub(crate) files: CertificateFiles,
    pub(crate) identity: Identity,
    pub(crate) details: Details,
    /// The trusted authority that is valid for longest.
    pub(crate) authority: Details,
    pub(crate) own: Arc<CertifiedKey>,
    pub(crate) trust: Arc<Trust>,
}

impl Loaded {
    /// Parses `files`, and reads the key in `dir`. The certificate need not be valid now.
    pub(crate) fn new(dir: &Path, files: CertificateFiles) -> Result<Self, TlsError> {
        let wrong = |name: &str, why: &str| TlsError::file(dir.join(name), why);
        let not_pem = |name| wrong(name, "not a certificate in PEM");
        let parse = |name, text: &str| {
            CertificateDer::pem_slice_iter(text.as_bytes())
                .collect::<Result<Vec<_>, _>>()
                .map_err(|_| not_pem(name))
        };
        let (chain, authorities) =
            (parse(CERTIFICATE, &files.certificate)?, parse(AUTHORITIES, &files.authorities)?);
        if chain.iter().map(|certificate| certificate.len()).sum::<usize>() > MAX_CHAIN_BYTES {
            return Err(wrong(CERTIFICATE, "too long for a TLS handshake; use a shorter certificate chain"));
        }
        let details = chain.first().and_then(|own| Details::of(own)).ok_or_else(|| not_pem(CERTIFICATE))?;
        let identity = details.identity.clone().map_err(|why| wrong(CERTIFICATE, &why))?;
        let authority = authorities.iter().filter_map(|it| Details::of(it)).max_by_key(|it| it.until);
        let authority = authority.ok_or_else(|| not_pem(AUTHORITIES))?;
        let trust = Trust::new(&authorities, Some(identity.domain()), &files.revoked);
        let trust = Arc::new(trust.map_err(|why| wrong(AUTHORITIES, &why))?);
        let key = PrivateKeyDer::from_pem_slice(files::read_secret(&dir.join(KEY))?.as_bytes());
        let key = key.map_err(|_| wrong(KEY, "not an unencrypted private key in PEM"))?;
        let own = CertifiedKey::from_der(chain, key, &PROVIDER);
        let own = Arc::new(own.map_err(|why| wrong(KEY, &format!("it does not fit {CERTIFICATE}: {why}")))?);
        Ok(Self { files, identity, details, authority, own, trust })
    }

    /// Fails if peers that trust what we trust would refuse our certificate now.
    pub(crate) fn check(&self, dir: &Path) -> Result<(), TlsError> {
        let checked = self.trust.client(&self.own.cert, UnixTime::now());
        checked.map(drop).map_err(|why| TlsError::file(dir, why))
    }

    pub(crate) fn server_config(&self, protocol: &[u8]) -> Result<ServerConfig, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::new(CheckedLater))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(self.own.clone())));
        config.alpn_protocols = vec![protocol.to_vec()];
        // Connections last long, and a resumed session would bring back an old certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }
}

/// rustls accepts handshake messages of up to 64 KiB.
const MAX_CHAIN_BYTES: usize = 60_000;
