//! The settings of a ward about order, quarantine, results and repeats, and the start order that follows from them.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
    time::Duration,
};

use wardkeep_proto::{
    descriptors::Method,
    patterns::{self, any_matches},
    protocol::http,
    v1::DifferenceKind,
};
use wardkeep_server::wire::{self, MAX_FAILURE_RATE, MOST_AFTER};
use wardkeep_steward::{GroupSpec, MAX_DEPTH, Strategy};

use crate::ward::Ward;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rules {
    /// `WARD`, or `NODE/WARD`.
    pub(crate) after: Vec<String>,
    /// Also for those of other nodes.
    pub(crate) waits_without_limit: bool,
    pub(crate) quarantine_retry: bool,
    pub(crate) max_failure_rate: f64,
    pub(crate) replace_failing: bool,
    pub(crate) replace_frozen: bool,
    /// Patterns of methods, or for HTTP of paths.
    pub(crate) safe: Vec<String>,
    pub(crate) idempotent: Vec<String>,
    /// For HTTP: patterns of paths that are not safe, and the names by which an entrance chooses the ward.
    pub(crate) once: Vec<String>,
    pub(crate) hosts: Vec<String>,
    pub(crate) sticky: bool,
    pub(crate) deploy: DeployRules,
    /// The service whose release the ward is a part of.
    pub(crate) release_with: Option<String>,
}

/// What a ward says about its deploys.
#[derive(Clone, Debug, PartialEq)]
pub struct DeployRules {
    /// These changes need no answer of an operator.
    pub accept_changes: Vec<DifferenceKind>,
    /// For how long after a roll the old release serves its assets.
    pub keep_old_assets: Duration,
    /// The program and its arguments. Empty: none.
    pub release_command: Vec<String>,
    /// It is stopped after this time.
    pub release_timeout: Duration,
}

impl Default for DeployRules {
    fn default() -> Self {
        Self {
            accept_changes: Vec::new(),
            // Enough for a page to load over a slow connection.
            keep_old_assets: Duration::from_secs(30),
            release_command: Vec::new(),
            release_timeout: Duration::from_mins(10),
        }
    }
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            after: Vec::new(),
            waits_without_limit: false,
            quarantine_retry: true,
            max_failure_rate: MAX_FAILURE_RATE,
            replace_failing: true,
            replace_frozen: true,
            safe: Vec::new(),
            idempotent: Vec::new(),
            once: Vec::new(),
            hosts: Vec::new(),
            sticky: false,
            deploy: DeployRules::default(),
            release_with: None,
        }
    }
}

impl Rules {
    /// The default, which all wards that have it share.
    pub(crate) fn shared() -> Arc<Self> {
        static DEFAULT: LazyLock<Arc<Rules>> = LazyLock::new(Arc::default);
        DEFAULT.clone()
    }

    /// Whether a call may run twice, by the descriptor of its method or by a pattern.
    pub(crate) fn may_repeat(&self, path: &str, method: Option<Method>) -> bool {
        method.is_some_and(|method| method.idempotent)
            || any_matches(&self.safe, path)
            || any_matches(&self.idempotent, path)
    }

    /// Whether a call changes nothing, so that two attempts of it may run at once.
    pub(crate) fn is_safe(&self, path: &str, method: Option<Method>) -> bool {
        method.is_some_and(|method| method.no_side_effects) || any_matches(&self.safe, path)
    }

    /// Whether the owner has said that a `GET` of this path changes nothing, whoever sends it.
    pub(crate) fn is_safe_path(&self, path: &str) -> bool {
        http::is_declared_safe(&self.safe, path)
    }

    fn check_protocol(&self, is_http: bool) -> Result<(), String> {
        let of_http =
            [("once", !self.once.is_empty()), ("hosts", !self.hosts.is_empty()), ("sticky", self.sticky)];
        if !is_http && let Some((key, _)) = of_http.into_iter().find(|(_, is_set)| *is_set) {
            return Err(format!("{key} is for HTTP, so it needs serve = {{ protocol = \"http\" }}"));
        }
        if is_http && !self.idempotent.is_empty() {
            return Err("idempotent is for gRPC; for HTTP, name paths in `safe` or `once`".to_owned());
        }
        let check_safe = if is_http { http::check_paths } else { patterns::check };
        check_safe(&self.safe).map_err(|why| format!("safe: {why}"))?;
        http::check_paths(&self.once).map_err(|why| format!("once: {why}"))?;
        http::hosts::check(&self.hosts).map_err(|why| format!("hosts: {why}"))
    }

    pub(crate) fn check(&self, is_http: bool) -> Result<(), String> {
        self.check_protocol(is_http)?;
        patterns::check(&self.idempotent).map_err(|why| format!("idempotent: {why}"))?;
        if !(0.0..=1.0).contains(&self.max_failure_rate) {
            return Err(
                "max_failure_rate is a share of the calls: write a number from 0 to 1, such as 0.1".into()
            );
        }
        if self.after.len() > MOST_AFTER {
            return Err(format!("after names {} wards, {MOST_AFTER} are allowed", self.after.len()));
        }
        let is_name = |name: &str| name.splitn(2, '/').all(|part| wire::check_name("ward", part).is_ok());
        match self.after.iter().find(|name| !is_name(name)) {
            Some(name) => Err(format!("after has {name:?}; write the name of a ward, or NODE/WARD")),
            None => Ok(()),
        }
    }

    /// The wards of the same node that the ward starts after.
    pub(crate) fn after_here(&self) -> impl Iterator<Item = &str> {
        self.after.iter().map(String::as_str).filter(|name| !name.contains('/'))
    }
}

/// Why wards have no start order.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
#[non_exhaustive]
pub struct OrderError {
    /// The position of the ward whose `after` is wrong.
    pub ward: usize,
    /// One line that says what is wrong. It begins with the ward's name.
    pub what: String,
}

/// Like [`start_order`], and also checks that each `after` names one of these wards, or a ward of another node.
pub(crate) fn checked_order(wards: &[&Ward], groups: &[GroupSpec]) -> Result<Vec<usize>, OrderError> {
    for (position, ward) in wards.iter().enumerate() {
        if let Some(name) =
            ward.rules.after_here().find(|name| !wards.iter().any(|other| other.name() == *name))
        {
            let hint = format!("for a ward of another node, write \"NODE/{name}\"");
            let what =
                format!("ward {}: after names {name}, which this node does not have; {hint}", ward.name());
            return Err(OrderError { ward: position, what });
        }
    }
    start_order(wards, groups)
}

/// The positions of the wards in start order: as they are listed, except that each follows those that it names.
///
/// # Errors
/// Fails if wards would wait for each other.
pub(crate) fn start_order(wards: &[&Ward], groups: &[GroupSpec]) -> Result<Vec<usize>, OrderError> {
    if wards.iter().all(|ward| ward.rules.after.is_empty()) {
        return Ok((0..wards.len()).collect());
    }
    let before = predecessors(wards, groups);
    let (mut order, mut is_placed) = (Vec::new(), vec![false; wards.len()]);
    for first in 0..wards.len() {
        // Each waits for the next.
        let mut chain = vec![first];
        while let Some(&last) = chain.last().filter(|last| !is_placed[**last]) {
            let Some(&next) = before[last].iter().find(|other| !is_placed[**other]) else {
                is_placed[last] = true;
                order.extend(chain.pop());
                continue;
            };
            if let Some(from) = chain.iter().position(|other| *other == next) {
                return Err(circle(wards, &chain[from..]));
            }
            chain.push(next);
        }
    }
    Ok(order)
}

/// For each ward: the length of the longest chain of wards that start after it, and so have to stop before it.
pub(crate) fn stop_stages(wards: &[&Ward], groups: &[GroupSpec]) -> Vec<usize> {
    let before = predecessors(wards, groups);
    let mut stages = vec![0; wards.len()];
    for position in start_order(wards, groups).unwrap_or_default().into_iter().rev() {
        for &needed in &before[position] {
            stages[needed] = stages[needed].max(stages[position] + 1);
        }
    }
    stages
}

/// For each ward: those that it names, and the one before it in each of its `rest_for_one` groups.
fn predecessors(wards: &[&Ward], groups: &[GroupSpec]) -> Vec<Vec<usize>> {
    let positions: HashMap<_, _> = wards.iter().map(|ward| ward.name()).zip(0..).collect();
    let group = |name: &Option<Arc<str>>| groups.iter().find(|group| Some(&group.name) == name.as_ref());
    let mut last_of = HashMap::new();
    let of_ward = |(position, ward): (usize, &&Ward)| {
        let around =
            std::iter::successors(group(&ward.spec.group), |inner| group(&inner.parent)).take(MAX_DEPTH);
        let ordered = around.filter(|group| group.strategy == Strategy::RestForOne);
        let in_groups = ordered.filter_map(|group| last_of.insert(&group.name, position));
        let named = ward.rules.after_here().filter_map(|name| positions.get(name).copied());
        named.chain(in_groups).collect()
    };
    wards.iter().enumerate().map(of_ward).collect()
}

fn circle(wards: &[&Ward], chain: &[usize]) -> OrderError {
    let steps = || chain.iter().zip(chain.iter().cycle().skip(1));
    let names =
        |(from, to): &(&usize, &usize)| wards[**from].rules.after_here().any(|it| it == wards[**to].name());
    let step = |step: (&usize, &usize)| {
        let how = if names(&step) { "" } else { " in their rest_for_one group" };
        format!("{} waits for {}{how}", wards[*step.0].name(), wards[*step.1].name())
    };
    let ward = steps().find(names).map_or(chain[0], |(from, _)| *from);
    let steps = steps().map(step).collect::<Vec<_>>().join(", ");
    OrderError {
        ward,
        what: format!("ward {}: after makes a cycle: {steps}; remove one", wards[ward].name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ward(name: &str, after: &[&str]) -> crate::TaskWard {
        Ward::task(name, |_| async { Ok(()) }).after(after.iter().copied())
    }

    fn order(wards: Vec<crate::TaskWard>) -> Result<String, String> {
        let wards: Vec<Ward> = wards.into_iter().map(Into::into).collect();
        let wards: Vec<_> = wards.iter().collect();
        let groups = [GroupSpec { strategy: Strategy::RestForOne, ..GroupSpec::new("g") }];
        let order = checked_order(&wards, &groups).map_err(|error| error.what)?;
        Ok(order.into_iter().map(|position| wards[position].name()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_ward_follows_those_that_it_names_and_the_others_keep_their_order() {
        let wards = vec![
            ward("api", &["migrate", "far/db"]),
            ward("log", &[]),
            ward("migrate", &["db"]),
            ward("db", &[]),
        ];
        assert_eq!(order(wards).as_deref(), Ok("db migrate api log"));
    }

    #[test]
    fn circles_and_unknown_names_are_refused() {
        let refusal = |wards| order(wards).expect_err("no order");
        assert_eq!(
            refusal(vec![ward("a", &["b"]), ward("b", &["a"])]),
            "ward a: after makes a cycle: a waits for b, b waits for a; remove one"
        );
        assert!(refusal(vec![ward("a", &["a"])]).contains("a waits for a"));
        let against_group = vec![ward("a", &["b"]).group("g"), ward("b", &[]).group("g")];
        assert!(refusal(against_group).contains("b waits for a in their rest_for_one group"));
        assert!(refusal(vec![ward("a", &["bd"])]).starts_with("ward a: after names bd, which this node"));
    }
}
