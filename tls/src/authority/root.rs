//! One key of an authority, and the certificates that it signs.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType,
    ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth},
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
    SignatureAlgorithm,
};
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};
use wardkeep_proto::identity::{Identity, Role};

use crate::{
    certificate::{Details, UNIT_OF_UP, hash, new_key},
    error::TlsError,
};

const LIFETIME: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Certificates begin up to this much before they are signed, because clocks differ.
const SKEW: Duration = Duration::from_secs(3_600);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Root {
    /// The hash of its public key.
    pub(super) id: String,
    key: String,
    pub(super) certificate: String,
    /// Follows each certificate that it signs. During a rotation it is signed by the previous root. So machines that know
    /// only that one accept the new certificates, and all can renew in any order.
    pub(super) link: String,
}

struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

pub(super) fn random() -> Result<[u8; 16], TlsError> {
    let bytes = generate(&SystemRandom::new());
    Ok(bytes.map_err(|_| TlsError::Refused("the system has no random numbers".to_owned()))?.expose())
}

fn name(id: &str) -> String {
    format!("wardkeep {id:.16}")
}

fn authority_params(id: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name(id));
    // Its successor can follow it in a chain.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn valid(
    mut params: CertificateParams,
    now: SystemTime,
    lifetime: Duration,
) -> Result<CertificateParams, TlsError> {
    params.not_before = (now - SKEW.min(lifetime / 10)).into();
    params.not_after = (now + lifetime).into();
    params.serial_number = Some(random()?.to_vec().into());
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

impl Root {
    pub(super) fn new(previous: Option<&Self>, now: SystemTime) -> Result<Self, TlsError> {
        let key = new_key()?;
        let id = hash(&key.subject_public_key_info());
        let params = valid(authority_params(&id), now, LIFETIME)?;
        let certificate = params.self_signed(&key)?.pem();
        let link = match previous {
            Some(previous) => params.signed_by(&key, &previous.issuer()?)?.pem(),
            None => certificate.clone(),
        };
        Ok(Self { id, key: key.serialize_pem(), certificate, link })
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, TlsError> {
        Ok(Issuer::new(authority_params(&self.id), KeyPair::from_pem(&self.key)?))
    }

    /// Whether a certificate names this root as its issuer.
    pub(super) fn is_issuer_of(&self, certificate: &Details) -> bool {
        certificate.issuer.ends_with(&name(&self.id))
    }

    /// Signs a certificate, as the X509-SVID standard of SPIFFE has it. Returns the chain in PEM.
    pub(super) fn sign(
        &self,
        identity: &Identity,
        hosts: &[String],
        public_key: &[u8],
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<String, TlsError> {
        let mut params = valid(CertificateParams::new(hosts)?, now, lifetime)?;
        params.subject_alt_names.push(SanType::URI(identity.uri().try_into()?));
        // RFC 5280 allows 64 characters.
        params.distinguished_name.push(DnType::CommonName, format!("{:.64}", identity.to_string()));
        if identity.is_up() {
            params.distinguished_name.push(DnType::OrganizationalUnitName, UNIT_OF_UP);
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match identity.role() {
            Role::Supervisor | Role::Node | Role::Proxy => vec![ServerAuth, ClientAuth],
            Role::Client | Role::Operator | Role::Viewer => vec![ClientAuth],
        };
        Ok(params.signed_by(&PublicKey(public_key), &self.issuer()?)?.pem() + &self.link)
    }
}
