//! What the client knows of each method: whether it may be repeated, whether it streams, and which policy it
//! has.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use wardkeep_proto::{descriptors, fields::Types, patterns};

use crate::{
    Codes,
    policy::{MethodConfig, ReplicationPolicy, Retry, Scope},
};

/// How far a reply is read before it counts as a success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Not at all. The caller gets what the member sends as it arrives.
    Pass,
    /// To its trailers. For unary methods.
    Whole,
    /// To the end of its headers, as in gRFC A6. For server-streaming methods, whose first message may never come.
    Headers,
    /// To its trailers, or to the start of a second message. For methods that are not in the descriptors.
    Unknown,
}

/// Why a call was sent to one member only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SentOnce {
    /// Neither the method's descriptor nor the caller has declared it idempotent.
    NotIdempotent,
    /// The client sends a stream of requests, which cannot be sent twice.
    ClientStreaming,
    /// The policy is [`ReplicationPolicy::Single`].
    Policy,
    /// The members are too busy for copies.
    Saturated,
}

/// How a call is carried out.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Plan {
    /// Why it is sent to one member only; `None` if it may go to several. Then the whole request is read
    /// before it is sent.
    pub once: Option<SentOnce>,
    /// It changes something. A late attempt would undo a newer write, so none starts until the one before has certainly ended.
    pub is_sequential: bool,
    pub policy: ReplicationPolicy,
    /// Nobody has chosen the policy.
    pub has_default_policy: bool,
    /// Status codes that end a race. `None` if the method has none of its own.
    pub fatal: Option<Codes>,
    /// Applies also if the call may not be repeated otherwise: the owner of the service has chosen its codes.
    pub retry: Option<Retry>,
    /// The longest a call may take.
    pub timeout: Option<Duration>,
    pub reading: Reading,
    /// Whether the descriptors say that it answers with one message.
    pub unary: bool,
}

impl Plan {
    pub fn repeatable(&self) -> bool {
        self.once.is_none()
    }

    /// Whether an attempt may start while an earlier one may still run.
    pub fn may_overlap(&self) -> bool {
        self.repeatable() && !self.is_sequential
    }

    /// The plan for a call that a handler makes while it serves another.
    pub fn while_serving(self) -> Self {
        if self.has_default_policy { Self { policy: ReplicationPolicy::WHILE_SERVING, ..self } } else { self }
    }

    /// Sends the request once. Its body and the reply's are passed through unread.
    fn once(why: SentOnce) -> Self {
        Self {
            once: Some(why),
            is_sequential: false,
            policy: ReplicationPolicy::Single,
            has_default_policy: false,
            fatal: None,
            retry: None,
            timeout: None,
            reading: Reading::Pass,
            unary: false,
        }
    }
}

/// What the wards that offer a method say about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declared {
    Nothing,
    Idempotent,
    Safe,
}

/// All known methods, and what the user has declared about them.
#[derive(Clone, Debug, Default)]
pub struct Methods {
    /// From the descriptors: which methods stream, and which are idempotent.
    pub shapes: descriptors::Methods,
    /// From the descriptors, for a quorum: the fields of the replies.
    pub types: Arc<Types>,
    /// Methods with a policy of their own.
    pub policies: HashMap<String, ReplicationPolicy>,
    /// Methods that were declared idempotent.
    pub idempotent: HashSet<String>,
    /// The same as patterns.
    pub patterns: Vec<String>,
    /// Patterns of methods that were declared to change nothing.
    pub safe: Vec<String>,
    /// From the service config. An entry that names a method in full declares it idempotent. An entry for a
    /// service, or for everything, applies to those of its methods that may be repeated.
    pub config: HashMap<Scope, MethodConfig>,
    /// For all other methods. `None` unless the user has set it.
    pub default: Option<ReplicationPolicy>,
    pub assume_idempotent: bool,
}

impl Methods {
    /// Adds the methods of an encoded `FileDescriptorSet`.
    pub fn read(&mut self, descriptors: &[u8]) -> Result<(), prost::DecodeError> {
        self.shapes.add(descriptors)?;
        Arc::make_mut(&mut self.types).add(descriptors)
    }

    /// Checks the policies that were set in code, and the methods that were named: the paths must be
    /// well-formed, and in the descriptors if there are any. A service config may be shared with other clients,
    /// so it may name services that are not there, and methods too unless it declares them idempotent.
    ///
    /// # Errors
    /// Describes the first invalid policy, or method that does not exist, in one line.
    pub fn check(&self) -> Result<(), String> {
        if let Some(fault) = self.policies.values().chain(&self.default).find_map(|policy| policy.fault()) {
            return Err(fault);
        }
        let in_config = self.config.iter().filter_map(|(scope, method)| match scope {
            Scope::Method(path) if method.policy.is_some() => Some((path, true)),
            _ => None,
        });
        let in_code = self.policies.keys().chain(&self.idempotent).map(|path| (path, false));
        for (path, in_config) in in_code.chain(in_config) {
            let name = path.strip_prefix('/').and_then(|name| name.split_once('/'));
            let whole = |(service, method): &(&str, &str)| !service.is_empty() && !method.is_empty();
            let Some((service, method)) = name.filter(|name| whole(name) && !name.1.contains('/')) else {
                return Err(format!("{path:?} is not the path of a method: write /package.Service/Method"));
            };
            if self.shapes.is_empty() || self.shapes.get(path).is_some() {
                continue;
            }
            let others: Vec<_> =
                self.shapes.of(service).filter_map(|(path, _)| path.rsplit('/').next()).collect();
            return Err(match others.as_slice() {
                [] if in_config => continue,
                [] => format!("{path} does not exist: the descriptors have no service {service}"),
                others => format!(
                    "{path} does not exist: {service} has no method {method}, it has {}",
                    others.join(", ")
                ),
            });
        }
        Ok(())
    }

    /// The methods that the service config names, and that their service does not have.
    pub fn unknown_in_config(&self) -> BTreeSet<String> {
        let is_unknown = |path: &str| {
            self.shapes.get(path).is_none()
                && self.shapes.of(path.split('/').nth(1).unwrap_or_default()).next().is_some()
        };
        let unknown = self.config.keys().filter_map(|scope| match scope {
            Scope::Method(path) if is_unknown(path) => Some(format!("{path} (there is no such method)")),
            _ => None,
        });
        unknown.collect()
    }

    /// Methods that were given a policy by name, although it has no effect because their requests are
    /// streams.
    pub fn in_vain(&self) -> impl Iterator<Item = &str> {
        let named = self.config.iter().filter_map(|(scope, method)| match scope {
            Scope::Method(path) if method.policy.is_some() => Some(path),
            _ => None,
        });
        let streams = |path: &&String| self.shapes.get(path).is_some_and(|shape| shape.client_streaming);
        self.policies.keys().chain(named).filter(streams).map(String::as_str)
    }

    /// The paths of the known methods of a service that may be repeated, sorted.
    pub fn repeatable(&self, service: &str) -> Vec<String> {
        let in_config = self.config.keys().filter_map(|scope| match scope {
            Scope::Method(path) => Some(path),
            _ => None,
        });
        let whole_paths = self.patterns.iter().filter(|pattern| !pattern.contains('*'));
        let declared = self.idempotent.iter().chain(in_config).chain(whole_paths).map(String::as_str);
        let declared = declared.filter(|path| path.split('/').nth(1) == Some(service));
        let known: BTreeSet<_> = self.shapes.of(service).map(|(path, _)| path).chain(declared).collect();
        known.into_iter().filter(|path| self.plan(path).repeatable()).map(str::to_owned).collect()
    }

    /// Decides how an HTTP request is carried out.
    pub fn plan_for_http(&self, is_safe: bool) -> Plan {
        let once = Plan::once(SentOnce::NotIdempotent);
        let policy = match self.default {
            _ if !is_safe => return once,
            // These two need the replies of gRPC.
            None | Some(ReplicationPolicy::Tied { .. } | ReplicationPolicy::Quorum { .. }) => {
                ReplicationPolicy::WHILE_SERVING
            }
            Some(policy) => policy,
        };
        Plan { once: None, policy, ..once }
    }

    /// Decides how a call of this method is carried out.
    ///
    /// A policy that was set in code comes first, then that of the service config, then the default. Of the
    /// service config, only the most specific entry counts: the one for the method, its service, or
    /// everything.
    pub(crate) fn plan(&self, path: &str) -> Plan {
        self.plan_for_wards(path, Declared::Nothing)
    }

    /// Like [`plan`](Self::plan).
    pub fn plan_for_wards(&self, path: &str, by_wards: Declared) -> Plan {
        let service = path.trim_start_matches('/').split('/').next().unwrap_or_default();
        let of = |scope| self.config.get(&scope);
        let exact = of(Scope::Method(path.to_owned()));
        let wider = exact.or_else(|| of(Scope::Service(service.to_owned()))).or_else(|| of(Scope::All));
        let wider = wider.copied().unwrap_or_default();
        let declared = self.policies.get(path).copied();
        let is_in_config = exact.is_some_and(|method| method.policy.is_some());
        let shape = self.shapes.get(path);
        let unary = shape.is_some_and(|shape| !shape.server_streaming);
        let retry = wider.retry.filter(|_| declared.is_none());
        let once = |why| Plan { unary, retry, timeout: wider.timeout, ..Plan::once(why) };
        let reading = match shape {
            Some(shape) if shape.client_streaming => return once(SentOnce::ClientStreaming),
            Some(shape) if shape.server_streaming => Reading::Headers,
            Some(_) => Reading::Whole,
            None => Reading::Unknown,
        };
        let is_safe = by_wards == Declared::Safe
            || shape.is_some_and(|shape| shape.no_side_effects)
            || patterns::any_matches(&self.safe, path);
        let is_named = self.idempotent.contains(path) || shape.is_none() && self.assume_idempotent;
        let idempotent = is_safe
            || is_named
            || is_in_config
            || by_wards == Declared::Idempotent
            || shape.is_some_and(|shape| shape.idempotent)
            || patterns::any_matches(&self.patterns, path);
        if !idempotent {
            return once(SentOnce::NotIdempotent);
        }
        let (chosen, fatal) = match (declared, wider.policy) {
            (Some(policy), _) => (Some(policy), None),
            (None, Some((policy, fatal))) => (Some(policy), Some(fatal)),
            (None, None) if retry.is_some() => (Some(ReplicationPolicy::Single), None),
            (None, None) => (self.default, None),
        };
        let is_asked_to_overlap = chosen.is_some_and(|policy| policy != ReplicationPolicy::Single);
        let has_own_policy = is_in_config || (declared.is_some() || is_named) && is_asked_to_overlap;
        let is_sequential = !is_safe && !has_own_policy;
        let chosen = if is_sequential { Some(ReplicationPolicy::Single) } else { chosen };

        let policy = chosen.unwrap_or_default();
        let has_default_policy = chosen.is_none();
        let reading =
            if matches!(policy, ReplicationPolicy::Quorum { .. }) { Reading::Whole } else { reading };
        Plan {
            once: None,
            is_sequential,
            policy,
            has_default_policy,
            fatal,
            retry,
            timeout: wider.timeout,
            reading,
            unary,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FATAL, policy::HedgeDelay};

    const CLIENT_STREAM: &str = "/wardkeep.v1.Stewardship/Attend";
    const UNSAFE: &str = "/wardkeep.v1.Operator/RestartWard";
    const SAFE: &str = "/wardkeep.v1.Operator/GetFleet";

    fn known() -> Methods {
        let mut methods = Methods::default();
        methods.read(wardkeep_proto::FILE_DESCRIPTOR_SET).unwrap();
        methods
    }

    fn unsafe_unary() -> Plan {
        Plan { unary: true, ..Plan::once(SentOnce::NotIdempotent) }
    }

    fn hedging() -> MethodConfig {
        let policy = ReplicationPolicy::Hedged { delay: HedgeDelay::Fixed(Duration::ZERO), max_attempts: 2 };
        MethodConfig { policy: Some((policy, FATAL)), retry: None, timeout: Some(Duration::from_secs(1)) }
    }

    #[test]
    fn descriptors_say_what_may_be_repeated() {
        let methods = known();
        let unary = methods.plan(SAFE);
        assert!(unary.repeatable() && unary.unary);
        assert_eq!((unary.policy, unary.reading), (ReplicationPolicy::All(2), Reading::Whole));
        let stream = methods.plan("/wardkeep.v1.Directory/Watch");
        assert_eq!(stream.reading, Reading::Headers);
        assert_eq!(methods.plan(UNSAFE), unsafe_unary());
    }

    #[test]
    fn the_repeatable_methods_of_a_service_include_those_that_were_declared() {
        let mut methods = known();
        methods.idempotent.extend(["/a.S/Set", "/a.Other/Set", CLIENT_STREAM].map(str::to_owned));
        methods.config.insert(Scope::Method("/a.S/Get".to_owned()), hedging());
        methods.config.insert(Scope::Method("/a.S/Add".to_owned()), MethodConfig::default());
        assert_eq!(methods.repeatable("a.S"), ["/a.S/Get", "/a.S/Set"]);
        assert!(methods.repeatable("wardkeep.v1.Operator").contains(&SAFE.to_owned()));
        assert!(!methods.repeatable("wardkeep.v1.Stewardship").contains(&CLIENT_STREAM.to_owned()));
    }

    #[test]
    fn attempts_of_an_idempotent_write_overlap_only_if_its_own_policy_says_so() {
        let mut methods = known();
        methods.default = Some(ReplicationPolicy::All(2));
        assert!(methods.plan(SAFE).may_overlap());
        assert!(methods.plan_for_wards(UNSAFE, Declared::Safe).may_overlap());
        let write = methods.plan_for_wards(UNSAFE, Declared::Idempotent);
        assert!(write.repeatable() && !write.may_overlap());

        methods.idempotent.insert(UNSAFE.to_owned());
        for (policy, overlaps) in [(ReplicationPolicy::Single, false), (ReplicationPolicy::All(2), true)] {
            methods.policies.insert(UNSAFE.to_owned(), policy);
            assert_eq!(methods.plan(UNSAFE).may_overlap(), overlaps);
        }
    }

    #[test]
    fn client_streams_are_sent_once_whatever_is_declared() {
        let mut methods = known();
        methods.assume_idempotent = true;
        methods.idempotent.insert(CLIENT_STREAM.to_owned());
        methods.policies.insert(CLIENT_STREAM.to_owned(), ReplicationPolicy::All(3));
        methods.config.extend([(Scope::All, hedging())]);
        assert_eq!(methods.plan(CLIENT_STREAM).once, Some(SentOnce::ClientStreaming));
        assert_eq!(methods.in_vain().collect::<Vec<_>>(), [CLIENT_STREAM]);
    }

    #[test]
    fn unknown_methods_are_sent_once_unless_the_caller_says_otherwise() {
        let mut methods = Methods::default();
        assert_eq!(methods.plan("/a.B/C"), Plan::once(SentOnce::NotIdempotent));
        methods.idempotent.insert("/a.B/C".to_owned());
        methods.policies.insert("/a.B/C".to_owned(), ReplicationPolicy::All(3));
        let declared = methods.plan("/a.B/C");
        assert!(declared.repeatable() && !declared.unary);
        assert_eq!((declared.policy, declared.reading), (ReplicationPolicy::All(3), Reading::Unknown));
        assert!(!methods.plan("/a.B/D").repeatable());
        methods.assume_idempotent = true;
        assert!(methods.plan("/a.B/D").repeatable());
    }

    #[test]
    fn known_unsafe_methods_stay_so_when_unknown_ones_are_assumed_idempotent() {
        let mut methods = known();
        methods.assume_idempotent = true;
        assert_eq!(methods.plan(UNSAFE), unsafe_unary());
    }

    #[test]
    fn a_config_by_name_declares_a_method_idempotent_and_a_wider_one_does_not() {
        let mut methods = known();
        methods.config.extend([(Scope::All, hedging())]);
        assert_eq!(methods.plan(UNSAFE).once, Some(SentOnce::NotIdempotent));
        assert_eq!(methods.plan(UNSAFE).timeout, hedging().timeout);
        assert_eq!(methods.plan(SAFE).policy, hedging().policy.unwrap().0);
        methods.config.extend([(Scope::Method(UNSAFE.to_owned()), hedging())]);
        assert!(methods.plan(UNSAFE).repeatable());
        // A policy that was set in code takes precedence over the service config.
        methods.idempotent.insert(SAFE.to_owned());
        methods.policies.insert(SAFE.to_owned(), ReplicationPolicy::Single);
        assert_eq!((methods.plan(SAFE).policy, methods.plan(SAFE).fatal), (ReplicationPolicy::Single, None));
    }

    #[test]
    fn a_policy_for_a_method_that_does_not_exist_is_refused() {
        let fault = |mut methods: Methods, path: &str| {
            methods.idempotent.insert(path.to_owned());
            methods.policies.insert(path.to_owned(), ReplicationPolicy::Single);
            methods.check().err().unwrap_or_default()
        };
        for path in ["GetFleet", "wardkeep.v1.Operator/GetFleet", "/GetFleet", "/a.B/", "//C", "/a/B/C", ""] {
            assert!(fault(Methods::default(), path).contains("write /package.Service/Method"), "{path}");
        }
        assert!(fault(known(), "/wardkeep.v1.Operator/GetFleets").contains("it has ApplyConfig"));
        assert!(fault(known(), "/wardkeep.v1.Operatr/GetFleet").contains("no service wardkeep.v1.Operatr"));
        assert_eq!(fault(known(), SAFE), "");
        assert_eq!(fault(Methods::default(), "/a.B/C"), "", "without descriptors any method may exist");
        for (path, refused) in [("/wardkeep.v1.Operator/GetFleets", true), ("/other.Service/Get", false)] {
            let mut methods = known();
            methods.config.extend([(Scope::Method(path.to_owned()), hedging())]);
            assert_eq!(methods.check().is_err(), refused, "{path} in a service config");
        }
    }

    #[test]
    fn replies_of_a_quorum_are_read_to_their_end() {
        let mut methods = known();
        methods.idempotent.insert("/wardkeep.v1.Directory/Watch".to_owned());
        methods
            .policies
            .insert("/wardkeep.v1.Directory/Watch".to_owned(), ReplicationPolicy::Quorum { equal: 2, of: 3 });
        assert_eq!(methods.plan("/wardkeep.v1.Directory/Watch").reading, Reading::Whole);
    }
}
