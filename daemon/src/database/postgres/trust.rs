//! Checks the certificate of a PostgreSQL server as libpq does. rustls refuses what the manual's own recipes make:
//! certificates of version 1, a self-signed one that is also its own root, and a name that is only in the subject.

use rustls::{
    DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{
        CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
    },
    server::ParsedCertificate,
};
use x509_cert::{
    Certificate, Version,
    der::{
        Decode as _, Encode as _,
        oid::db::{rfc4519, rfc5280},
    },
    ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectAltName, name::GeneralName},
};

/// Most certificates between that of the server and a root.
const MAX_INTERMEDIATES: u8 = 4;

#[derive(Debug)]
pub(super) struct Trust {
    /// Without any, the connection is encrypted, but nobody checks who the server is.
    pub(super) roots: Vec<CertificateDer<'static>>,
    /// Where they come from.
    pub(super) source: String,
    pub(super) checks_name: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    fn check_chain(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let server = parse(own)?;
        if !is_valid(&server, now) {
            return Err(refusal("has expired, or is not valid yet; renew it"));
        }
        let is_trusted = if self.roots.contains(own) {
            true
        } else if server.tbs_certificate().issuer() == server.tbs_certificate().subject()
            && is_authority(&server, 0)
        {
            // It has signed itself, as `openssl req -x509` makes it. The library would only object that it is an authority.
            false
        } else if server.tbs_certificate().version() == Version::V1 {
            let all =
                |list: &[CertificateDer<'_>]| Vec::from_iter(list.iter().filter_map(|it| parse(it).ok()));
            self.leads_to_root(&server, &all(others), &all(&self.roots), now)
        } else {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(self.roots.iter().cloned());
            let own = ParsedCertificate::try_from(own)?;
            match verify_server_cert_signed_by_trust_anchor(&own, &roots, others, now, self.algorithms.all) {
                Err(Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => false,
                checked => checked.map(|()| true)?,
            }
        };
        is_trusted
            .then_some(())
            .ok_or_else(|| refusal(&format!("is not signed by an authority in {}", self.source)))
    }

    /// Follows the issuers of a certificate of version 1. It has no extensions to check.
    fn leads_to_root(
        &self,
        server: &Certificate,
        others: &[Certificate],
        roots: &[Certificate],
        now: UnixTime,
    ) -> bool {
        let mut last = server;
        for below in 0..=MAX_INTERMEDIATES {
            let issues = |issuer: &&Certificate| {
                issuer.tbs_certificate().subject() == last.tbs_certificate().issuer()
                    && is_valid(issuer, now)
                    && !limits_names(issuer)
                    && last.tbs_certificate().to_der().is_ok_and(|signed| {
                        is_signed(issuer, self.algorithms.all, &signed, last.signature().raw_bytes())
                    })
            };
            let may_sign = |root: &&Certificate| {
                root.tbs_certificate().version() == Version::V1 || is_authority(root, below)
            };
            if roots.iter().filter(may_sign).any(|root| issues(&root)) {
                return true;
            }
            match others.iter().filter(|other| is_authority(other, below)).find(issues) {
                Some(issuer) => last = issuer,
                None => break,
            }
        }
        false
    }
}

fn refusal(what: &str) -> Error {
    Error::General(format!("the server's certificate {what}"))
}

fn parse(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::from_der(der).map_err(|why| refusal(&format!("cannot be read: {why}")))
}

fn is_valid(certificate: &Certificate, now: UnixTime) -> bool {
    let validity = certificate.tbs_certificate().validity();
    let [from, to] = [validity.not_before, validity.not_after].map(|time| time.to_unix_duration().as_secs());
    (from..=to).contains(&now.as_secs())
}

/// The IDs of its extensions, and whether each is critical.
fn extension_ids(of: &Certificate) -> impl Iterator<Item = (x509_cert::spki::ObjectIdentifier, bool)> {
    of.tbs_certificate()
        .extensions()
        .into_iter()
        .flatten()
        .map(|extension| (extension.extn_id, extension.critical))
}

fn limits_names(authority: &Certificate) -> bool {
    extension_ids(authority).any(|(id, _)| id == rfc5280::ID_CE_NAME_CONSTRAINTS)
}

/// Whether it may sign certificates of servers, with this many authorities `below` it, and has no limits that are not checked here.
fn is_authority(certificate: &Certificate, below: u8) -> bool {
    let (fields, known) =
        (certificate.tbs_certificate(), [rfc5280::ID_CE_BASIC_CONSTRAINTS, rfc5280::ID_CE_KEY_USAGE]);
    let allows =
        |limits: BasicConstraints| limits.ca && limits.path_len_constraint.is_none_or(|most| below <= most);
    fields.get_extension().is_ok_and(|found| found.is_some_and(|(_, limits)| allows(limits)))
        && fields
            .get_extension::<KeyUsage>()
            .is_ok_and(|found| found.is_none_or(|(_, usage)| usage.key_cert_sign()))
        && fields
            .get_extension::<ExtendedKeyUsage>()
            .is_ok_and(|found| found.is_none_or(|(_, usage)| usage.0.contains(&rfc5280::ID_KP_SERVER_AUTH)))
        && extension_ids(certificate).all(|(id, is_critical)| !is_critical || known.contains(&id))
}

fn public_key(of: &Certificate) -> SubjectPublicKeyInfoDer<'static> {
    of.tbs_certificate().subject_public_key_info().to_der().unwrap_or_default().into()
}

fn is_signed(
    by: &Certificate,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    webpki::RawPublicKeyEntity::try_from(&public_key(by)).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

/// The names that may match the host. The common name counts only if no alternative name is of the host's kind.
fn names(certificate: &Certificate, is_ip: bool, takes_common_name: impl FnOnce() -> bool) -> Vec<String> {
    let (fields, mut names, mut has_kind) = (certificate.tbs_certificate(), Vec::new(), false);
    for name in fields.get_extension::<SubjectAltName>().into_iter().flatten().flat_map(|(_, all)| all.0) {
        match name {
            GeneralName::DnsName(name) => {
                has_kind |= !is_ip;
                names.push(name.to_string());
            }
            GeneralName::IpAddress(bytes) => {
                has_kind |= is_ip;
                let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(std::net::IpAddr::from);
                let ip = v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_bytes()).map(Into::into));
                names.extend(ip.ok().map(|ip| ip.to_string()));
            }
            _ => {}
        }
    }
    let common = fields.subject().iter().find(|part| part.oid == rfc4519::CN);
    names.extend(
        common
            .filter(|_| !has_kind && takes_common_name())
            .map(|name| String::from_utf8_lossy(name.value.value()).into_owned()),
    );
    names
}

/// A `*` at the beginning stands for one label of a host name.
fn matches(name: &str, host: &str, is_ip: bool) -> bool {
    let parents = name.strip_prefix("*.").zip(host.split_once('.')).filter(|_| !is_ip);
    name.eq_ignore_ascii_case(host)
        || parents.is_some_and(|(parent, (_, own))| parent.eq_ignore_ascii_case(own))
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.roots.is_empty() {
            self.check_chain(own, others, now)?;
        }
        if self.checks_name {
            let (is_ip, host) = (matches!(host, ServerName::IpAddress(_)), host.to_str());
            // webpki applies an authority's limits to alternative names only.
            let is_limited = || others.iter().chain(&self.roots).flat_map(parse).any(|it| limits_names(&it));
            let names = names(&parse(own)?, is_ip, || !is_limited());
            if !names.iter().any(|name| matches(name, &host, is_ip)) {
                return Err(refusal(&format!(
                    "is for {names:?}, not for {host}; use such a name, or sslmode=verify-ca"
                )));
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let algorithms = scheme.map_or(&[][..], |(_, algorithms)| algorithms);
        is_signed(&parse(certificate)?, algorithms, message, signed.signature())
            .then(HandshakeSignatureValid::assertion)
            .ok_or_else(|| rustls::CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &public_key(&parse(certificate)?),
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_one_label_of_a_name() {
        let hosts = ["DB.example", "a.db.example", "a.b.db.example"];
        assert_eq!(hosts.map(|host| matches("db.example", host, false)), [true, false, false]);
        assert_eq!(hosts.map(|host| matches("*.db.example", host, false)), [false, true, false]);
        assert!(!matches("*.0.0.1", "127.0.0.1", true));
    }
}
