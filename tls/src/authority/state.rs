//! The rules of an authority: who may join, when a certificate is renewed, and how the root is replaced.
//!
//! `daemon/src/api/certificates.rs` serves these rules, and `tls/src/credentials.rs` is the side of a machine. At a
//! server, `server/src/handshake.rs` finds out who calls. `server/src/access.rs` has the rights of each role, and
//! `node/src/request/access.rs` adds the rules of wards.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    time::{Duration, SystemTime},
};

use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use wardkeep_proto::{
    endpoint::address,
    identity::{Identity, Role},
    tls::bare_host,
    v1::{CertificateFiles, JoinRequest},
};

use super::root::{Root, random};
use crate::{
    certificate::{Details, hash, hex, trust_hash, utc},
    error::TlsError,
    token::Token,
};

/// Every server has these, for programs on its own machine.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

const INVALID_TOKEN: &str = "its token is used up, expired or revoked";

const MOST_HOSTS: usize = 16;

/// Most members and revoked keys together. Each machine gets all revoked keys in one message.
const MOST_KEYS: usize = 20_000;

/// Most changes that wait for the supervisor's history. Older ones are dropped.
const MOST_CHANGES: usize = 1_000;

/// The longest that the certificate of an ephemeral member lasts. Each takes up one of [`MOST_KEYS`] for that long, also
/// after it is gone. With renewal after a third of it, the supervisor can still be down for a weekend.
const EPHEMERAL_LIFETIME: Duration = Duration::from_secs(3 * 86_400);

const SHORTEST_LIFETIME: Duration = Duration::from_secs(10);
const LONGEST_LIFETIME: Duration = Duration::from_secs(366 * 86_400);

/// See the [module](super). It has no `Debug`, because it holds a private key.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Authority {
    /// Where machines reach the supervisor: `host:port`.
    address: String,
    host: String,
    lifetime: Duration,
    root: Root,
    /// During a rotation: the certificate of the root that is being replaced.
    previous: Option<String>,
    /// By the hash of their secrets.
    tokens: BTreeMap<String, Grant>,
    /// By role and name.
    members: BTreeMap<String, Member>,
    /// Hashes of keys, and when their certificates expire.
    revoked: BTreeMap<String, SystemTime>,
    /// The keys in `tokens`, `members` and `revoked` of those that are [ephemeral](Self::ephemeral_token).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    ephemeral: BTreeSet<String>,
    /// The tokens that are [for `wardkeep up`](Self::give_to_up), and the keys of the members that have its rights.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    up: BTreeSet<String>,
    /// What the supervisor has not put into its history yet, oldest first.
    pub changes: VecDeque<Change>,
}

/// What a token is good for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The name of a role.
    pub role: String,
    /// The only name that can join. It replaces a member with that name. `None`: any name that is free.
    pub name: Option<String>,
    /// Nobody can use the token after this time.
    pub until: SystemTime,
    /// Whether it can be used more than once.
    pub reusable: bool,
}

/// A machine or person that has joined, and the certificate that it last said it uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    key: String,
    /// Its host names and IP addresses.
    pub hosts: Vec<String>,
    /// When its certificate expires.
    pub until: SystemTime,
    /// Whether its certificate is from a root that is being replaced, or has been.
    pub has_old_root: bool,
}

/// A change of an authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Who made it.
    pub actor: String,
    /// The node whose certificate it is about, if any.
    pub node: Option<String>,
    /// What happened.
    pub text: String,
}

fn refuse<T>(why: impl Into<String>) -> Result<T, TlsError> {
    Err(TlsError::Refused(why.into()))
}

/// What people see of the hash of a secret.
fn token_id(hash: &str) -> &str {
    hash.get(..8).unwrap_or(hash)
}

impl Authority {
    /// Creates an authority for the supervisor at `name` (`host` or `host:port`). Its certificates last for `lifetime`.
    ///
    /// # Errors
    /// Fails if the name is not valid, or the lifetime is not between 10 s and a year.
    pub fn new(name: &str, lifetime: Duration, now: SystemTime) -> Result<Self, TlsError> {
        let name = name.to_ascii_lowercase();
        let uri = address(&format!("https://{name}")).unwrap_or_default();
        let (host, written) = (bare_host(&uri).to_owned(), uri.host().unwrap_or_default());
        let address = format!("{written}:{}", uri.port_u16().unwrap_or(7400));
        if ServerName::try_from(host.as_str()).is_err() || (name != written && name != address) {
            return refuse(format!(
                "{name:?} is not a host; write sup.example.com, 10.0.0.1:7400 or [fd00::1]"
            ));
        }
        if !(SHORTEST_LIFETIME..=LONGEST_LIFETIME).contains(&lifetime) {
            return refuse("the lifetime of certificates must be between 10 seconds and a year");
        }
        Ok(Self {
            address,
            host,
            lifetime,
            root: Root::new(None, now)?,
            previous: None,
            tokens: BTreeMap::new(),
            members: BTreeMap::new(),
            revoked: BTreeMap::new(),
            ephemeral: BTreeSet::new(),
            up: BTreeSet::new(),
            changes: VecDeque::new(),
        })
    }

    /// Where machines reach the supervisor: `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// How long its certificates last.
    pub fn lifetime(&self) -> Duration {
        self.lifetime
    }

    fn domain(&self) -> String {
        self.host.replace(':', "-")
    }

    /// The tokens that can be used, with their IDs.
    pub fn tokens(&self, now: SystemTime) -> impl Iterator<Item = (&str, &Grant)> {
        self.tokens
            .iter()
            .filter(move |(_, grant)| now < grant.until)
            .map(|(hash, grant)| (token_id(hash), grant))
    }

    /// All members by role and name, such as `node/shop-1`, except those that expired long ago.
    pub fn members(&self, now: SystemTime) -> impl Iterator<Item = (&String, &Member)> {
        self.members.iter().filter(move |(_, member)| now < member.until + self.kept())
    }

    /// Whether the member with this role and name has joined with an [ephemeral token](Self::ephemeral_token).
    pub fn is_ephemeral(&self, name: &str) -> bool {
        self.ephemeral.contains(name)
    }

    /// Whether the member with this role and name has the [rights of `wardkeep up`](Identity::is_up).
    pub fn is_up(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|member| self.up.contains(&member.key))
    }

    /// Whether the token with this ID is [for `wardkeep up`](Self::give_to_up).
    pub fn is_token_for_up(&self, id: &str) -> bool {
        self.tokens.keys().any(|hash| token_id(hash) == id && self.up.contains(hash))
    }

    /// Makes a token one for `wardkeep up --join`. A node that joins with it gets [further rights](Identity::is_up).
    pub fn give_to_up(&mut self, token: &Token) {
        self.up.insert(hash(token.secret.as_bytes()));
    }

    /// Whether the node of a `wardkeep up` has got a certificate.
    #[doc(hidden)]
    pub fn has_up(&self) -> bool {
        !self.up.is_empty()
    }

    /// Gives these rights to the member that uses this certificate. It gets them with its next renewal, which is due now.
    pub fn make_up(&mut self, used: &Details) {
        if self.member(used).is_some() {
            self.up.insert(used.key.clone());
        }
    }

    /// Whether the machine with this role and name has joined, and was not revoked.
    pub fn is_member(&self, name: &str) -> bool {
        self.members.contains_key(name)
    }

    fn record(&mut self, actor: &str, text: String) -> String {
        self.record_about("", actor, text)
    }

    fn record_about(&mut self, member: &str, actor: &str, text: String) -> String {
        let node = member.strip_prefix("node/").map(str::to_owned);
        if self.changes.len() >= MOST_CHANGES {
            self.changes.pop_front();
        }
        self.changes.push_back(Change { actor: actor.to_owned(), node, text: text.clone() });
        text
    }

    /// Forgets tokens that have expired. Old members and keys go only when room is needed: a clock that is wrong for a
    /// moment must not make the authority forget its fleet.
    pub(super) fn trim(&mut self, now: SystemTime) {
        self.tokens.retain(|_, grant| now < grant.until);
        if self.is_full() {
            let kept = self.kept();
            self.members.retain(|_, member| now < member.until + kept);
            self.revoked.retain(|_, until| now < *until + kept);
        }
        self.ephemeral.retain(|key| {
            self.tokens.contains_key(key) || self.members.contains_key(key) || self.revoked.contains_key(key)
        });
        let keys = BTreeSet::from_iter(self.members.values().map(|member| &member.key));
        self.up.retain(|hash| self.tokens.contains_key(hash) || keys.contains(hash));
    }

    /// Forgets ephemeral members and their revoked keys when they have no valid certificate left.
    fn trim_ephemeral(&mut self, now: SystemTime) {
        self.members.retain(|name, member| now < member.until || !self.ephemeral.contains(name));
        // It may have had a newer certificate that it has not reported.
        self.revoked.retain(|key, until| now < *until + EPHEMERAL_LIFETIME || !self.ephemeral.contains(key));
    }

    fn lifetime_for(&self, is_ephemeral: bool) -> Duration {
        if is_ephemeral { self.lifetime.min(EPHEMERAL_LIFETIME) } else { self.lifetime }
    }

    /// Locks out the key of a member that has been removed.
    fn revoke_key(&mut self, name: &str, member: Member) {
        if self.ephemeral.remove(name) {
            self.ephemeral.insert(member.key.clone());
        }
        self.revoked.insert(member.key, member.until);
    }

    fn is_full(&self) -> bool {
        self.members.len() + self.revoked.len() >= MOST_KEYS
    }

    /// How long a key matters after its certificate has expired. It may have one more that it has not reported.
    fn kept(&self) -> Duration {
        self.lifetime + Duration::from_secs(86_400)
    }

    /// Creates a token. Only the hash of its secret is kept.
    ///
    /// # Errors
    /// Fails if the role or the name is not valid.
    pub fn token(&mut self, grant: Grant, actor: &str) -> Result<Token, TlsError> {
        let Grant { role, name, until, .. } = &grant;
        if Identity::new(&self.domain(), role.parse()?, name.as_deref().unwrap_or("any"))?.role()
            == Role::Supervisor
        {
            return refuse("a supervisor gets its certificate from `wardkeep tls init`, not with a token");
        }
        let secret = hex(&random()?);
        let (hash, name) = (hash(secret.as_bytes()), name.as_deref().unwrap_or("*"));
        self.record(
            actor,
            format!("token {} was created for {role}/{name}, valid until {}", token_id(&hash), utc(*until)),
        );
        self.tokens.insert(hash, grant);
        Ok(Token { authority: self.root.id.clone(), secret, supervisor: self.address.clone() })
    }

    /// Creates a token for machines that come and go, such as pods. One that joins with it replaces an earlier one of
    /// its kind and name. Their certificates last at most three days, and they are forgotten when those have expired.
    ///
    /// # Errors
    /// Fails like [`token`](Self::token).
    pub fn ephemeral_token(&mut self, grant: Grant, actor: &str) -> Result<Token, TlsError> {
        let token = self.token(grant, actor)?;
        self.ephemeral.insert(hash(token.secret.as_bytes()));
        Ok(token)
    }

    /// What this token is good for. `None` if it is not valid, or not ephemeral.
    pub fn ephemeral_grant(&self, token: &Token, now: SystemTime) -> Option<&Grant> {
        let grant = self.grant(&token.secret, now).ok()?;
        self.ephemeral.contains(&hash(token.secret.as_bytes())).then_some(grant)
    }

    /// What the token with this secret is good for.
    ///
    /// # Errors
    /// Fails if there is no such token, or not any more.
    pub fn grant(&self, secret: &str, now: SystemTime) -> Result<&Grant, TlsError> {
        match self.tokens.get(&hash(secret.as_bytes())) {
            Some(grant) if now < grant.until => Ok(grant),
            _ => refuse(format!("{INVALID_TOKEN}; create another one with `wardkeep tls token`")),
        }
    }

    /// Lets the machine at the address `from` join.
    ///
    /// # Errors
    /// Fails if the token does not allow it, or if the request is not valid. The token is not used up then.
    pub fn join(
        &mut self,
        request: &JoinRequest,
        from: IpAddr,
        now: SystemTime,
    ) -> Result<CertificateFiles, TlsError> {
        let grant = match self.grant(&request.secret, now) {
            Err(_) if request.up => {
                return refuse(format!("{INVALID_TOKEN}; create another one with `wardkeep tls token --up`"));
            }
            grant => grant?.clone(),
        };
        let token = hash(request.secret.as_bytes());
        match (self.up.contains(&token), request.up) {
            (true, false) => return refuse("this token is for `wardkeep up --join`"),
            (false, true) => {
                return refuse("this token is not for `up`; create one with `wardkeep tls token --up`");
            }
            (true, true) | (false, false) => {}
        }
        let identity = Identity::new(&self.domain(), grant.role.parse()?, &request.name)?.with_up(request.up);
        let name = identity.to_string();
        let flag = if request.up { "--node-name" } else { "--name" };
        let kind = if request.up { "--up".to_owned() } else { format!("--role {}", grant.role) };
        let is_ephemeral = self.ephemeral.contains(&token);
        if is_ephemeral {
            self.trim_ephemeral(now);
        }
        let may_replace = is_ephemeral && self.is_ephemeral(&name);
        match &grant.name {
            Some(only) if *only != request.name => {
                return refuse(format!("this token is only for {flag} {only}"));
            }
            None if !may_replace && self.members.get(&name).is_some_and(|member| now < member.until) => {
                return refuse(format!(
                    "{name} has joined already; choose another {flag}, or replace it with a token from \
                     `wardkeep tls token {kind} --name {}`",
                    request.name
                ));
            }
            _ if self.is_full() => {
                return refuse(format!("the authority knows {MOST_KEYS} keys; wait until some have expired"));
            }
            _ => {}
        }
        let hosts = if matches!(identity.role(), Role::Node | Role::Proxy) {
            self.hosts(&request.hosts, from)?
        } else {
            Vec::new()
        };
        let certificate =
            self.root.sign(&identity, &hosts, &request.public_key, now, self.lifetime_for(is_ephemeral))?;
        // With the key of another machine, revoking this member would lock out both.
        let public_key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &request.public_key);
        let is_own = public_key.verify(request.secret.as_bytes(), &request.signature).is_ok();
        let is_new = |key: &String| {
            !self.revoked.contains_key(key) && self.members.values().all(|other| other.key != *key)
        };
        let issued = Details::of_pem(&certificate).filter(|it| is_own && is_new(&it.key));
        let Some(Details { key, until, .. }) = issued else {
            return refuse("the key must be a new one of the curve P-256, and must sign the secret");
        };
        if request.up {
            self.up.insert(key.clone());
        }
        let replaced = self.members.insert(name.clone(), Member { key, hosts, until, has_old_root: false });
        if let Some(replaced) = replaced {
            self.revoke_key(&name, replaced);
        }
        if is_ephemeral {
            self.ephemeral.insert(name.clone());
        } else {
            self.ephemeral.remove(&name);
        }
        if !grant.reusable {
            self.tokens.remove(&token);
        }
        self.record_about(
            &name,
            &name,
            format!("{name} has joined from {from} with token {}", token_id(&token)),
        );
        Ok(self.files(certificate))
    }

    /// The hosts for the certificate of a node.
    fn hosts(&self, wanted: &[String], from: IpAddr) -> Result<Vec<String>, TlsError> {
        if wanted.len() > MOST_HOSTS {
            return refuse(format!("a certificate can have at most {MOST_HOSTS} host names"));
        }
        let own = ServerName::try_from(self.host.trim_end_matches('.')).ok();
        for host in wanted {
            match ServerName::try_from(host.trim_end_matches('.')) {
                Err(_) => return refuse(format!("{host:?} is not a host name or an IP address")),
                // Clients that check only host names would take the node for the supervisor.
                Ok(name) if Some(&name) == own.as_ref() && !from.is_loopback() => {
                    return refuse(format!("{host} is the host of the supervisor; choose another one"));
                }
                Ok(_) => {}
            }
        }
        Ok(with_loopback(wanted.iter().cloned().chain([from.to_string()])))
    }

    /// What a machine with this certificate should have on disk.
    pub(super) fn files(&self, certificate: String) -> CertificateFiles {
        CertificateFiles {
            certificate,
            authorities: self.root.certificate.clone() + self.previous.as_deref().unwrap_or_default(),
            revoked: self.revoked.keys().flat_map(|key| [key, "\n"]).collect(),
        }
    }

    /// Whether a certificate has to be replaced.
    pub fn is_due(&self, certificate: &Details, now: SystemTime) -> bool {
        !(certificate.from..certificate.renew_at()).contains(&now) || !self.root.is_issuer_of(certificate)
    }

    pub(super) fn sign_for_supervisor(&self, public_key: &[u8], now: SystemTime) -> Result<String, TlsError> {
        let identity = Identity::new(&self.domain(), Role::Supervisor, &self.domain())?;
        self.root.sign(&identity, &with_loopback([self.host.clone()]), public_key, now, self.lifetime)
    }

    /// The member with the identity and the key of this certificate.
    fn member<'a>(&self, certificate: &'a Details) -> Option<(&'a Identity, &Member)> {
        let identity = certificate.identity.as_ref().ok()?;
        Some((
            identity,
            self.members.get(&identity.to_string()).filter(|member| member.key == certificate.key)?,
        ))
    }

    /// Newer files for the member that uses this certificate, and whose other files have the hash `trusted`. `None` if
    /// there are none. Make sure first that the caller has the key of the certificate.
    ///
    /// # Errors
    /// Fails if it is not a member.
    pub fn renew(
        &self,
        used: &Details,
        trusted: &[u8],
        now: SystemTime,
    ) -> Result<Option<CertificateFiles>, TlsError> {
        // A member that the authority lists as expired must not go on renewing unseen.
        let is_current =
            |(_, member): &(_, &Member)| now <= member.until || now <= used.until && self.is_news(used, now);
        let Some((identity, member)) = self.member(used).filter(is_current) else {
            return refuse(
                "the authority does not know this certificate; get a new one with `wardkeep join`",
            );
        };
        // The rights do not come from `used`: nobody has checked its signature.
        let is_up = self.up.contains(&member.key);
        if self.is_due(used, now) || is_up && !identity.is_up() {
            let identity = Identity::new(&self.domain(), identity.role(), identity.name())?.with_up(is_up);
            return Ok(Some(self.files(self.root.sign(
                &identity,
                &member.hosts,
                &used.public_key,
                now,
                self.lifetime_for(self.is_ephemeral(&identity.to_string())),
            )?)));
        }
        Ok(Some(self.files(String::new()))
            .filter(|files| trust_hash(&files.authorities, &files.revoked) != trusted))
    }

    /// Whether a member uses a newer certificate than the authority has [noted](Self::note_used).
    pub fn is_news(&self, used: &Details, now: SystemTime) -> bool {
        let is_newer = |(_, member): (_, &Member)| member.has_old_root || used.until > member.until;
        self.root.is_issuer_of(used)
            && used.until <= now + self.lifetime
            && self.member(used).is_some_and(is_newer)
    }

    /// Notes that a member uses this certificate. Signing one is not enough: it may never arrive.
    pub fn note_used(&mut self, used: &Details, now: SystemTime) {
        if self.is_news(used, now)
            && let Some(member) =
                used.identity.as_ref().ok().and_then(|it| self.members.get_mut(&it.to_string()))
        {
            (member.until, member.has_old_root) = (used.until, false);
        }
    }

    /// Revokes a token by its ID, or by role and name the certificate of a member and the tokens for it. Says what it
    /// did, or returns `None` if there is no such thing.
    pub fn revoke(&mut self, what: &str, actor: &str) -> Option<String> {
        if let Some(member) = self.members.remove(what) {
            self.revoke_key(what, member);
            self.tokens.retain(|_, grant| {
                grant.name.as_ref().is_none_or(|name| format!("{}/{name}", grant.role) != what)
            });
            return Some(self.record_about(what, actor, format!("the certificate of {what} was revoked")));
        }
        let hash = self.tokens.keys().find(|hash| token_id(hash) == what)?.clone();
        self.tokens.remove(&hash);
        Some(self.record(actor, format!("token {what} was revoked")))
    }

    /// Begins to replace the root. Both are trusted until [`finish_rotation`](Self::finish_rotation). All tokens end,
    /// because they name the old one.
    ///
    /// # Errors
    /// Fails if a rotation is in progress.
    pub fn rotate(&mut self, actor: &str, now: SystemTime) -> Result<(), TlsError> {
        if self.previous.is_some() {
            return refuse("a rotation is in progress; end it with `wardkeep tls rotate --finish`");
        }
        let new = Root::new(Some(&self.root), now)?;
        self.previous = Some(std::mem::replace(&mut self.root, new).certificate);
        self.tokens.clear();
        self.members.values_mut().for_each(|member| member.has_old_root = true);
        self.record(actor, "a rotation of the authority has begun".to_owned());
        Ok(())
    }

    /// The members that still need the old root. `None` if no rotation is in progress.
    pub fn not_rotated(&self, now: SystemTime) -> Option<Vec<&str>> {
        let waiting = self.members.iter().filter(|(_, member)| member.has_old_root && now < member.until);
        self.previous.is_some().then(|| waiting.map(|(name, _)| name.as_str()).collect())
    }

    /// Stops trusting the old root. Members that still need it are revoked, and have to join again. Returns them.
    pub fn finish_rotation(&mut self, actor: &str) -> Vec<String> {
        let late: Vec<_> =
            self.members.iter().filter(|(_, it)| it.has_old_root).map(|(name, _)| name.clone()).collect();
        late.iter().for_each(|name| _ = self.revoke(name, actor));
        self.previous = None;
        self.root.link.clone_from(&self.root.certificate);
        self.record(actor, "the old authority is no longer trusted".to_owned());
        late
    }
}

fn with_loopback(hosts: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    hosts.into_iter().chain(LOOPBACK.map(str::to_owned)).filter(|host| seen.insert(host.clone())).collect()
}
