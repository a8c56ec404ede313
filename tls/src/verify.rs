//! Decides whether a peer is trusted, and says why not. rustls checks chains and signatures. This module adds identities
//! and revoked keys.

use std::{
    collections::HashSet,
    io,
    sync::{Arc, LazyLock},
    time::{Duration, UNIX_EPOCH},
};

use rustls::{
    AlertDescription, CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct,
    DistinguishedName, Error, InvalidMessage, OtherError, RootCertStore, SignatureScheme,
    client::{
        Resumption, WantsClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    version::TLS13,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use wardkeep_proto::{
    identity::{Identity, Role},
    tls::{Io, Server},
};

use crate::certificate::{Details, utc};

/// The algorithms of all connections, also of the supervisor's to PostgreSQL.
#[doc(hidden)]
#[allow(deprecated, reason = "ring has no post-quantum key exchange, but builds much faster than aws-lc")]
pub static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(ring::default_provider()));

/// The error of a failed handshake begins with this.
pub const HANDSHAKE_FAILED: &str = "TLS handshake failed";

const NEW_ONE: &str = "get a new one with `wardkeep join`";
const JOIN_AGAIN: &str = "join again with a token from `wardkeep tls token --up`";

/// Whom a process trusts.
#[derive(Clone, Debug)]
pub(crate) struct Trust {
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    /// `None`: any.
    domain: Option<String>,
    pub(crate) revoked: HashSet<String>,
}

impl Trust {
    pub(crate) fn new(
        authorities: &[CertificateDer<'_>],
        domain: Option<&str>,
        revoked: &str,
    ) -> Result<Self, String> {
        let mut roots = RootCertStore::empty();
        authorities.iter().try_for_each(|it| roots.add(it.clone())).map_err(|why| why.to_string())?;
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), PROVIDER.clone()).build();
        Ok(Self {
            roots,
            clients: clients.map_err(|why| why.to_string())?,
            domain: domain.map(str::to_owned),
            revoked: revoked_keys(revoked),
        })
    }

    /// Who the client with these certificates is, or what is wrong with them.
    pub(crate) fn client(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(Identity, Details), String> {
        let (own, others) =
            chain.split_first().ok_or("it has no certificate; get one with `wardkeep join`")?;
        self.clients.verify_client_cert(own, others, now).map_err(|error| {
            // The name is not proven, but it tells operators which machine to look at.
            let claimed = Details::of(own).and_then(|details| details.identity.ok());
            explain(&error) + &claimed.map_or_default(|name| format!(" (it says it is {name})"))
        })?;
        self.identify(own)
    }

    fn server(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        expected: &Server,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(own)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, others, now, algorithms)?;
        let (identity, details) = self.identify(own).map_err(refusal)?;
        let wanted = match (expected, identity.role()) {
            (Server::Supervisor, Role::Supervisor) => return Ok(()),
            (Server::Node(name), Role::Node) if name == identity.name() => return Ok(()),
            (Server::Host(host), Role::Node | Role::Supervisor | Role::Proxy) => {
                if ServerName::try_from(host.as_str())
                    .is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
                {
                    return Ok(());
                }
                let hosts = details.hosts.join(", ");
                return Err(refusal(format!("its certificate is not for {host}; use one of {hosts}")));
            }
            (Server::Supervisor, _) => "a supervisor".to_owned(),
            (Server::Node(name), _) => format!("node/{name}"),
            (Server::Host(_), _) => "a node".to_owned(),
        };
        Err(refusal(format!("it is {identity}, not {wanted}; check the address")))
    }

    fn identify(&self, certificate: &[u8]) -> Result<(Identity, Details), String> {
        let details = Details::of(certificate).ok_or("its certificate cannot be read")?;
        let identity = details.identity.clone()?;
        if let Some(ours) = self.domain.as_ref().filter(|ours| *ours != identity.domain()) {
            return Err(format!(
                "its certificate is for the domain {}; it needs one for {ours}",
                identity.domain()
            ));
        }
        if self.revoked.contains(&details.key) {
            let remedy = if identity.is_up() { JOIN_AGAIN } else { NEW_ONE };
            return Err(format!("the certificate of {identity} was revoked; {remedy}"));
        }
        Ok((identity, details))
    }
}

pub(crate) fn revoked_keys(text: &str) -> HashSet<String> {
    text.split_whitespace().map(str::to_ascii_lowercase).collect()
}

fn refusal(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(why)))).into()
}

/// Says what is wrong with a peer, and what to do.
fn explain(error: &Error) -> String {
    use {AlertDescription as A, CertificateError as C};
    let at = |time: &UnixTime| utc(UNIX_EPOCH + Duration::from_secs(time.as_secs()));
    match error {
        Error::InvalidCertificate(C::ExpiredContext { not_after, .. }) => {
            format!("its certificate expired at {}; {NEW_ONE}, or check the clocks", at(not_after))
        }
        Error::InvalidCertificate(C::NotValidYetContext { not_before, .. }) => {
            format!(
                "its certificate is not valid before {}; check the clocks of both machines",
                at(not_before)
            )
        }
        Error::InvalidCertificate(C::UnknownIssuer | C::BadSignature) => {
            "its certificate is from an unknown authority; join with a new token of the right supervisor"
                .to_owned()
        }
        Error::InvalidCertificate(C::Other(why)) => why.0.to_string(),
        Error::InvalidMessage(
            InvalidMessage::HandshakePayloadTooLarge | InvalidMessage::CertificatePayloadTooLarge,
        ) => "its handshake has more than 64 KiB; use a shorter certificate chain".to_owned(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not use TLS; use http://, or restart it after `wardkeep tls init` or `wardkeep join`"
                .to_owned()
        }
        Error::AlertReceived(A::CertificateExpired) => {
            "it finds our certificate expired or not yet valid; check both clocks, and `wardkeep tls status`"
                .to_owned()
        }
        Error::AlertReceived(A::UnknownCA | A::DecryptError) => {
            "it does not trust our authority; give it our ca.crt, or join it with a new token".to_owned()
        }
        Error::AlertReceived(A::BadCertificate | A::CertificateUnknown) => {
            "it has refused our certificate; check the address that it uses, and `wardkeep tls status`"
                .to_owned()
        }
        other => other.to_string(),
    }
}

/// Gives a failed handshake a text that says what to do. Its kind stays `InvalidData`.
pub(crate) fn explained(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(inner) => {
            io::Error::new(io::ErrorKind::InvalidData, format!("{HANDSHAKE_FAILED}: {}", explain(inner)))
        }
        None => error,
    }
}

/// Checks the certificate of a server.
#[derive(Debug)]
pub(crate) enum ServerCheck {
    Trusted(Arc<Trust>, Server),
    /// A supervisor whose authority has the key with this hash. The supervisor sends that authority's certificate.
    Pinned(String),
}

impl ServerCheck {
    /// Does a client's part of the handshake. `own` adds its certificate, if it has one.
    pub(crate) async fn connect(
        self,
        io: Box<dyn Io>,
        own: impl FnOnce(ConfigBuilder<ClientConfig, WantsClientCert>) -> ClientConfig,
    ) -> io::Result<TlsStream<Box<dyn Io>>> {
        let config = ClientConfig::builder_with_provider(PROVIDER.clone()).with_protocol_versions(&[&TLS13]);
        let mut config = own(config
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self)));
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        // The check knows whom to expect, and an IP address is not sent to the server.
        let name = std::net::Ipv4Addr::UNSPECIFIED.into();
        TlsConnector::from(Arc::new(config)).connect(name, io).await.map_err(explained)
    }
}

/// Lets a client in if it has the key of its certificate, or no certificate. [`Trust::client`] checks the rest after the
/// handshake. So the client gets an error that says what is wrong, and not only a closed connection.
#[derive(Debug)]
pub(crate) struct CheckedLater;

/// Checks that the peer has the key of its certificate.
macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, cert, signed, &PROVIDER.signature_verification_algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, cert, signed, &PROVIDER.signature_verification_algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
}

pub(crate) use check_signatures;

impl ClientCertVerifier for CheckedLater {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    check_signatures!();
}

impl ServerCertVerifier for ServerCheck {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Self::Trusted(trust, expected) => trust.server(own, others, expected, now)?,
            Self::Pinned(key) => {
                let pinned = others.iter().find(|other| Details::of(other).is_some_and(|it| it.key == *key));
                let pinned = std::slice::from_ref(pinned.ok_or(CertificateError::UnknownIssuer)?);
                Trust::new(pinned, None, "").map_err(refusal)?.server(own, &[], &Server::Supervisor, now)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    check_signatures!();
}
