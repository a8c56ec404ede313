//! Reads what a certificate says (RFC 5280).

use std::{
    net::IpAddr,
    time::{Duration, SystemTime},
};

use chrono::{DateTime, SecondsFormat, Utc};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use wardkeep_proto::identity::Identity;
use x509_cert::{
    Certificate,
    der::{Decode as _, Encode as _},
    ext::pkix::{SubjectAltName, name::GeneralName},
};

use crate::error::TlsError;

/// The organisational unit in the subject of a node that [is part of `wardkeep up`](Identity::is_up). Earlier releases
/// ignore it, while they would refuse a new role.
pub(crate) const UNIT_OF_UP: &str = "wardkeep-up";

/// What a certificate says about its owner. Reading it does not check its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Details {
    /// Who it is, or why the certificate does not say.
    pub identity: Result<Identity, String>,
    /// Its host names and IP addresses.
    pub hosts: Vec<String>,
    /// The time from which it is valid.
    pub from: SystemTime,
    /// The time until which it is valid.
    pub until: SystemTime,
    /// The SHA-256 hash of its public key (`SubjectPublicKeyInfo`), in hex.
    pub key: String,
    pub(crate) public_key: Vec<u8>,
    pub(crate) issuer: String,
}

impl Details {
    /// Reads a certificate in DER. `None` if it is not one.
    pub fn of(der: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(der).ok()?;
        let certificate = certificate.tbs_certificate();
        let names = certificate.get_extension::<SubjectAltName>().ok()?.map_or_default(|(_, names)| names.0);
        let mut uris = names.iter().filter_map(|name| match name {
            GeneralName::UniformResourceIdentifier(uri) => Some(uri.as_str()),
            _ => None,
        });
        let identity =
            match (uris.next(), uris.next()) {
                (Some(id), None) => id.parse().map_err(|why| format!("its certificate has no role: {why}")),
                _ => Err("its certificate needs exactly one URI, such as spiffe://DOMAIN/role/client/NAME"
                    .to_owned()),
            };
        let unit_of_up = format!("OU={UNIT_OF_UP}");
        let is_up = certificate.subject().iter_rdn().any(|part| part.to_string() == unit_of_up);
        let key = certificate.subject_public_key_info();
        Some(Self {
            identity: identity.map(|it: Identity| it.with_up(is_up)),
            hosts: names.iter().filter_map(host).collect(),
            from: certificate.validity().not_before.to_system_time(),
            until: certificate.validity().not_after.to_system_time(),
            key: hash(&key.to_der().ok()?),
            public_key: key.subject_public_key.raw_bytes().to_vec(),
            issuer: certificate.issuer().to_string(),
        })
    }

    /// Reads the first certificate of a text in PEM.
    pub(crate) fn of_pem(text: &str) -> Option<Self> {
        Self::of(&CertificateDer::from_pem_slice(text.as_bytes()).ok()?)
    }

    /// How long it is valid in all.
    pub fn lifetime(&self) -> Duration {
        self.until.duration_since(self.from).unwrap_or_default()
    }

    /// When it is renewed: after a third of its lifetime, so that the supervisor can be down for days.
    pub fn renew_at(&self) -> SystemTime {
        self.from + self.lifetime() / 3
    }
}

fn host(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(bytes) => {
            let four = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            let six = <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            Some(four.or(six).ok()?.to_string())
        }
        _ => None,
    }
}

/// Creates a key of the curve P-256, which every gRPC library supports.
pub(crate) fn new_key() -> Result<KeyPair, TlsError> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
}

/// SHA-256, in hex.
pub(crate) fn hash(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// See `RenewRequest.trust_hash`.
pub(crate) fn trust_hash(authorities: &str, revoked: &str) -> Vec<u8> {
    digest(&SHA256, [authorities, revoked].concat().as_bytes()).as_ref().to_vec()
}

/// Formats a time for messages: `2026-12-24T18:00:00Z`.
pub fn utc(time: SystemTime) -> String {
    DateTime::<Utc>::from(time).to_rfc3339_opts(SecondsFormat::Secs, true)
}
