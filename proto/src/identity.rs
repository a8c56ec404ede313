//! Who a peer is, as its certificate says: a SPIFFE ID like `spiffe://example.com/role/node/shop-1`.
//!
//! See the [SPIFFE standard](https://github.com/spiffe/spiffe/blob/main/standards/SPIFFE-ID.md).

use std::{
    fmt,
    hash::{Hash, Hasher},
    str::FromStr,
};

/// What a peer is there for. It decides which methods the peer may call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Role {
    /// Watches nodes and sends them commands.
    Supervisor,
    /// Hosts wards.
    Node,
    /// An application that calls wards and adds jobs.
    Client,
    /// A person who may change things.
    Operator,
    /// A person or program that may only look.
    Viewer,
    /// Calls wards on behalf of clients.
    Proxy,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 6] =
        [Self::Supervisor, Self::Node, Self::Client, Self::Operator, Self::Viewer, Self::Proxy];

    /// Its name, as in a SPIFFE ID.
    pub fn name(self) -> &'static str {
        match self {
            Self::Supervisor => "supervisor",
            Self::Node => "node",
            Self::Client => "client",
            Self::Operator => "operator",
            Self::Viewer => "viewer",
            Self::Proxy => "proxy",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Role {
    type Err = BadIdentity;

    fn from_str(text: &str) -> Result<Self, BadIdentity> {
        let known = Self::ALL.into_iter().find(|role| role.name() == text);
        known.ok_or_else(|| {
            BadIdentity(format!(
                "{text:?} is not a role; the roles are {}",
                Self::ALL.map(Self::name).join(", ")
            ))
        })
    }
}

/// A name, role or domain that cannot be part of an identity. Its text says what to change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadIdentity(String);

/// Who a peer is.
///
/// ```
/// use wardkeep_proto::identity::{Identity, Role};
///
/// let node = Identity::new("example.com", Role::Node, "shop-1")?;
/// assert_eq!(node.to_string(), "node/shop-1");
/// assert_eq!(node.uri(), "spiffe://example.com/role/node/shop-1");
/// assert_eq!(node.uri().parse(), Ok(node));
/// # Ok::<_, wardkeep_proto::identity::BadIdentity>(())
/// ```
#[derive(Clone, Debug, Eq)]
pub struct Identity {
    domain: String,
    role: Role,
    name: String,
    /// A right that it has. It is no part of who it is.
    is_up: bool,
}

impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        self.domain == other.domain && self.role == other.role && self.name == other.name
    }
}

impl Hash for Identity {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.domain, self.role, &self.name).hash(state);
    }
}

impl Identity {
    /// Creates an identity.
    ///
    /// # Errors
    /// Fails if SPIFFE does not allow the domain or the name.
    pub fn new(domain: &str, role: Role, name: &str) -> Result<Self, BadIdentity> {
        let (domain_length, name_length) = (255, 253);
        let in_domain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-_".contains(c);
        check("domain", domain, domain_length, in_domain, "lower-case letters, digits, '.', '-' and '_'")?;
        check("name", name, name_length, in_name, "letters, digits, '.', '-' and '_'")?;
        Ok(Self { domain: domain.to_owned(), role, name: name.to_owned(), is_up: false })
    }

    /// Whether it is the node of a `wardkeep up`. Such a node may also see the fleet, call wards without `allow`, and
    /// pass on the calls of its entrance.
    pub fn is_up(&self) -> bool {
        self.is_up
    }

    /// The same identity, with or without the rights of [`is_up`](Self::is_up). Only a node can have them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_up(self, is_up: bool) -> Self {
        Self { is_up: is_up && self.role == Role::Node, ..self }
    }

    /// All identities of a domain are known to the same authority. SPIFFE calls it trust domain.
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// What it may do.
    pub fn role(&self) -> Role {
        self.role
    }

    /// Its name, unique among those with its role.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its SPIFFE ID.
    pub fn uri(&self) -> String {
        format!("spiffe://{}/role/{}/{}", self.domain, self.role, self.name)
    }
}

/// Role and name, such as `node/shop-1`.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.role, self.name)
    }
}

impl FromStr for Identity {
    type Err = BadIdentity;

    fn from_str(uri: &str) -> Result<Self, BadIdentity> {
        let parts = uri.strip_prefix("spiffe://").map(|rest| rest.split('/').collect::<Vec<_>>());
        let Some(&[domain, "role", role, name]) = parts.as_deref() else {
            let uri = crate::text::clean(uri);
            return Err(BadIdentity(format!("{uri:?} does not look like spiffe://DOMAIN/role/ROLE/NAME")));
        };
        Self::new(domain, role.parse()?, name)
    }
}

/// Selects identities: `client/web-1`, `client/web-*`, `client/*`, or `*` for all.
///
/// ```
/// use wardkeep_proto::identity::{Identity, Pattern, Role};
///
/// let web: Pattern = "client/web-*".parse()?;
/// assert!(web.matches(&Identity::new("example.com", Role::Client, "web-1")?));
/// assert!(!web.matches(&Identity::new("example.com", Role::Viewer, "web-1")?));
/// assert!("clients/*".parse::<Pattern>().is_err() && "client/*-1".parse::<Pattern>().is_err());
/// # Ok::<_, wardkeep_proto::identity::BadIdentity>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    role: Option<Role>,
    name: String,
}

impl Pattern {
    /// Whether it selects this identity.
    pub fn matches(&self, identity: &Identity) -> bool {
        let has_name = match self.name.strip_suffix('*') {
            Some(prefix) => identity.name.starts_with(prefix),
            None => identity.name == self.name,
        };
        has_name && self.role.is_none_or(|role| role == identity.role)
    }
}

impl FromStr for Pattern {
    type Err = BadIdentity;

    fn from_str(text: &str) -> Result<Self, BadIdentity> {
        match text.split_once('/') {
            None if text == "*" => Ok(Self { role: None, name: text.to_owned() }),
            Some((role, name))
                if !name.is_empty() && name.strip_suffix('*').unwrap_or(name).chars().all(in_name) =>
            {
                Ok(Self { role: Some(role.parse()?), name: name.to_owned() })
            }
            _ => Err(BadIdentity(format!("{text:?} must look like client/web-1, client/web-* or client/*"))),
        }
    }
}

fn in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || ".-_".contains(c)
}

/// Checks a part of an identity. The error suggests the nearest text that is allowed.
fn check(
    what: &str,
    text: &str,
    most: usize,
    is_allowed: impl Fn(char) -> bool,
    allowed: &str,
) -> Result<(), BadIdentity> {
    // "." and ".." would mean another path.
    let is_path = !text.is_empty() && text.chars().all(|c| c == '.');
    if !text.is_empty() && text.len() <= most && text.chars().all(&is_allowed) && !is_path {
        return Ok(());
    }
    let near = |c: char| [c, c.to_ascii_lowercase()].into_iter().find(|c| is_allowed(*c)).unwrap_or('-');
    let near: String = text.chars().map(near).take(most).collect();
    let near = near.trim_matches(['.', '-']);
    let hint = if near.is_empty() { String::new() } else { format!("; use {near}, for example") };
    Err(BadIdentity(format!(
        "the {what} {text:?} of a certificate can only have up to {most} {allowed}{hint}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_a_certificate_cannot_have_is_refused_with_the_nearest_that_it_can() {
        let why = |domain, name| Identity::new(domain, Role::Node, name).unwrap_err().to_string();
        assert_eq!(
            why("example.com", "shop 1/a"),
            "the name \"shop 1/a\" of a certificate can only have up to 253 letters, digits, '.', '-' and '_'; use \
             shop-1-a, for example"
        );
        assert!(why("Example.COM", "a").contains("use example.com, for example"));
        for bad in ["", ".", "..", "\n", "ä"] {
            assert!(Identity::new("example.com", Role::Node, bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn only_ids_with_a_role_are_identities() {
        for bad in [
            "",
            "https://example.com/role/node/a",
            "spiffe://example.com/node/a",
            "spiffe://example.com/role/admin/a",
            "spiffe://example.com/role/node/a/b",
            "spiffe://example.com/role/node/",
            "spiffe:///role/node/a",
        ] {
            assert!(bad.parse::<Identity>().is_err(), "{bad}");
        }
    }
}
