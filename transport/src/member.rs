//! The members of a channel, as the user or the directory describes them.

use std::{collections::BTreeMap, net::SocketAddr, num::NonZeroU16};

use wardkeep_proto::{patterns::ANY_SERVICE, v1};

/// A server that calls can go to. Usually it is a wardkeep node.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Unique name, for example the name of the node.
    pub name: String,
    /// Address: `http://host:port`. With `dns:///host:port`, each address of the host is a member of its own, which has that
    /// address as its name. `unix:PATH` and `unix-abstract:NAME` are Unix sockets, which have no TLS.
    pub uri: String,
    /// Name of the machine. Empty if unknown.
    pub machine: String,
    /// Name of the zone. Empty if unknown.
    pub zone: String,
    /// Free-form labels.
    pub labels: BTreeMap<String, String>,
    /// The gRPC services of its wards. Empty if unknown.
    pub offers: Vec<Offer>,
    /// Whether the member can be reached and is not draining. Other members are asked only if none is ready.
    pub ready: bool,
    /// The member may be dead or stuck, but this is not certain yet. It is asked after all others. Calls that
    /// wait for it are hedged at once, within the budget for hedges.
    pub suspected: bool,
    /// Whether the member is known to be a wardkeep node, because the directory lists it.
    pub(crate) is_node: bool,
    /// Whether it is from a view of the directory.
    #[doc(hidden)]
    pub is_listed: bool,
    /// Which of the addresses of its host it is at. `None`: at any.
    #[doc(hidden)]
    pub address: Option<SocketAddr>,
    /// The services for which its health checks do not say that it is ready.
    #[doc(hidden)]
    pub unready_for: Vec<String>,
    /// It is suspected only because a health check has had no answer. All its workers may be busy.
    #[doc(hidden)]
    pub is_silent: bool,
    /// How many requests it handles at once, if the user has said so.
    pub(crate) workers: Option<usize>,
    /// Whether the member's errors are trusted. If not, callers get an error that was made here, with the
    /// member's code. The member's own text only goes to the log.
    pub trusted: bool,
}

/// A gRPC service that a ward of the member serves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Offer {
    /// Full name of the service.
    pub service: String,
    /// Name of the ward that serves it.
    pub ward: String,
    /// The ward's incarnation.
    pub incarnation: u64,
    /// Whether the ward is running.
    pub ready: bool,
    /// The ward may be stuck, but this is not certain yet. See [`Member::suspected`].
    pub suspected: bool,
    /// Methods of the service that only other members have, as during a rollout. Calls to them go to those members.
    pub missing_methods: Vec<String>,
    /// How many processes of the ward take calls. With more than one, the member may get several attempts of a call.
    pub copies: u32,
    /// Patterns of the methods that the ward declares safe or idempotent, such as `*/Get*`.
    pub repeatable: Vec<String>,
    /// Those of them that change nothing. For an HTTP ward: patterns of paths.
    pub safe: Vec<String>,
    /// For an HTTP ward: patterns of the paths whose requests are sent only once.
    pub once: Vec<String>,
    /// For an HTTP ward: the names by which an entrance chooses it.
    pub hosts: Vec<String>,
    /// For an HTTP ward: proxies keep each visitor with one copy, by a cookie of their own.
    pub sticky: bool,
    /// Whether it can answer, even if its health checks fail.
    pub running: bool,
}

fn offer_of(offer: v1::Offer) -> Offer {
    Offer {
        service: offer.service,
        ward: offer.ward,
        incarnation: offer.incarnation,
        ready: offer.ready,
        suspected: offer.suspected,
        missing_methods: offer.missing_methods,
        copies: offer.copies,
        repeatable: offer.repeatable,
        safe: offer.safe,
        once: offer.once,
        hosts: offer.hosts,
        sticky: offer.sticky,
        running: offer.running,
    }
}

impl Member {
    /// Creates a member that is ready and trusted. Nothing else is known about it.
    pub fn new(name: impl Into<String>, uri: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            uri: uri.into(),
            machine: String::new(),
            zone: String::new(),
            labels: BTreeMap::new(),
            offers: Vec::new(),
            ready: true,
            suspected: false,
            is_node: false,
            is_listed: false,
            address: None,
            unready_for: Vec::new(),
            is_silent: false,
            workers: None,
            trusted: true,
        }
    }

    /// Marks the member as untrusted. Use this for servers that others operate. See [`Member::trusted`].
    pub fn untrusted(mut self) -> Self {
        self.trusted = false;
        self
    }

    /// Says how many requests the member handles at once. Calls then go to members with a free worker, and hedges can use
    /// workers that its answers have not shown yet.
    pub fn with_workers(mut self, workers: NonZeroU16) -> Self {
        self.workers = Some(workers.get().into());
        self
    }

    /// Adds a label.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    /// Names a service of the member (`package.Service`). A member that names services gets calls to no others. Members that
    /// name none get the calls to all services that no member names.
    pub fn offering(mut self, service: impl Into<String>) -> Self {
        self.offers.push(offer_of(v1::Offer { service: service.into(), ready: true, ..Default::default() }));
        self
    }

    /// Whether the member gets the calls to all services that no member offers: it names none, and is not from a directory.
    pub fn takes_any_service(&self) -> bool {
        self.offers.is_empty() && !self.is_listed
    }

    /// Sets whether the member is ready. See [`Member::ready`].
    pub fn with_ready(mut self, ready: bool) -> Self {
        self.ready = ready;
        self
    }

    /// Whether a running ward of this member serves `service`. `None` if the member is not known to offer it.
    pub fn answers(&self, service: &str) -> Option<bool> {
        let mut offers = self.offers.iter().filter(|o| o.service == service).peekable();
        offers.peek()?;
        Some(offers.any(|o| o.ready))
    }

    /// Whether the member is [ready](Self::ready), and neither its wards nor its health checks say otherwise of `service`.
    pub fn is_ready_for(&self, service: &str) -> bool {
        self.ready && self.answers(service) != Some(false) && !self.unready_for.iter().any(|it| it == service)
    }

    /// The path of its Unix socket, if the user has given it one. An abstract name begins with a zero byte. Nodes cannot
    /// announce a socket: it would be one on the caller's machine.
    #[doc(hidden)]
    pub fn socket(&self) -> Option<String> {
        if self.is_listed || self.is_node {
            return None;
        }
        let (prefix, path) = match self.uri.split_once(':')? {
            ("unix-abstract", name) => ("\0", name),
            ("unix", path) => match path.strip_prefix("//") {
                Some(absolute) if absolute.starts_with('/') => ("", absolute),
                Some(_) => return None,
                None => ("", path),
            },
            _ => return None,
        };
        (!path.is_empty()).then(|| format!("{prefix}{path}"))
    }

    /// How many processes take its calls to a service.
    pub(crate) fn copies_for(&self, service: &str) -> u32 {
        let of = |name: &str| self.offers.iter().find(|offer| offer.service == name);
        of(service).or_else(|| of(ANY_SERVICE)).filter(|offer| offer.ready).map_or(0, |offer| offer.copies)
    }

    /// Whether only other members have this method.
    pub(crate) fn lacks(&self, service: &str, method: &str) -> bool {
        self.offers.iter().any(|o| o.missing_methods.iter().any(|it| it == method) && o.service == service)
    }

    /// Converts a member from the directory. Returns `None` if its name or its address is missing.
    #[doc(hidden)]
    pub fn from_proto(member: v1::Member) -> Option<Self> {
        let node = member.node.filter(|n| !n.name.is_empty() && !n.uri.is_empty())?;
        let offers: Vec<Offer> = member.offers.into_iter().map(offer_of).collect();
        let mut up = offers.iter().filter(|offer| offer.ready).peekable();
        // The member as a whole is suspected if all its running wards are.
        let wards = up.peek().is_some() && up.all(|offer| offer.suspected);
        let suspected = member.suspected || wards;
        Some(Self { suspected, offers, ready: member.ready, is_listed: true, ..node.into() })
    }

    /// The value that a [`Diversity`](wardkeep_balance::endpoint::Diversity) rule compares: the machine, the zone or a label.
    pub(crate) fn value_of(&self, label: &str) -> Option<&str> {
        let value = match label {
            "machine" => Some(&self.machine),
            "zone" => Some(&self.zone),
            _ => None,
        };
        value.filter(|v| !v.is_empty()).or_else(|| self.labels.get(label)).map(String::as_str)
    }
}

/// A node as it describes itself to its supervisor.
impl From<v1::NodeInfo> for Member {
    fn from(node: v1::NodeInfo) -> Self {
        Self {
            machine: node.machine,
            zone: node.zone,
            labels: node.labels.into_iter().collect(),
            is_node: true,
            ..Self::new(node.name, node.uri)
        }
    }
}
