//! What is wrong with nodes and their machines.

use chrono::{DateTime, SecondsFormat, Utc};
use wardkeep_proto::{
    date,
    v1::{Fleet, Node, NodeInfo},
};

use crate::{
    finding::{About, Findings},
    format::{age, count, grows, list, now, quoted, short_duration},
    names::{connected, find_node, name_of, short_name},
    placements, proxies,
    upgrades::how_to_restart,
    words::{Tone, node_state},
};

impl Findings {
    /// What only a `wardkeep up` on several machines can have.
    pub(super) fn machines(&mut self, fleet: &Fleet) {
        // At a shutdown, its own wards run nowhere as asked.
        let running = fleet.supervisor.iter().filter(|it| it.stop_waits_for.is_empty());
        for placement in running.flat_map(|it| &it.placements) {
            let it = About::Service(placement.ward.clone());
            self.problems.extend(placements::problem(placement, fleet).map(|text| it.is("placement", text)));
        }

        if connected(fleet).any(|it| it.joined) {
            for NodeInfo { name, .. } in connected(fleet).filter(|it| !it.takes_joined_entrances) {
                let text = format!(
                    "node {name} gets no calls from the entrances of machines that have joined; it needs a certificate, and wardkeep 0.1.3"
                );
                self.notice(&About::Node(name.clone()), "not_for_joined", text);
            }
        }
    }

    /// Reports problems of a node. Returns whether its wards should be examined, too.
    pub(super) fn node(&mut self, node: &Node, fleet: &Fleet) -> bool {
        let (name, now) = (name_of(node), now(fleet));
        let it = About::Node(name.to_owned());
        if let (Some(one), Some(other)) = (&node.info, &node.conflict) {
            let ago = age(other.at, now);
            let text = format!(
                "two nodes are named {name}: PID {} on {} is connected, PID {} on {} was refused {ago} ago; give one of them another name",
                one.pid, one.machine, other.pid, other.machine
            );
            self.problem(&it, "name_conflict", text);
        }
        if node.attending && node.clock_ahead_ms != 0 {
            let far = short_duration(Some(node.clock_ahead_ms.unsigned_abs()));
            let way = if node.clock_ahead_ms > 0 { "ahead of" } else { "behind" };
            self.notice(&it, "clock", format!("the clock of node {name} is {far} {way} the supervisor's"));
        }
        if node.attending && node.info.as_ref().is_some_and(|info| info.observes) {
            let text = format!(
                "node {name} only observes: it repeats, refuses and replaces nothing by its own judgement"
            );
            self.notice(&it, "observes", text);
        }
        if let Some(growth) = node.memory_growth.as_ref().filter(|_| node.attending) {
            self.notice(&it, "memory", grows(&format!("node {name}"), growth));
        }
        let (state, tone) = node_state(node);
        match state.as_str() {
            "left" => return false,
            "missing" | "unreachable" if node.info.as_ref().is_some_and(|info| info.ephemeral) => {
                self.ephemeral_node_is_away(node, fleet);
            }
            "missing" => self.problem(&it, "node_down", missing(node, now)),
            "runtime_stalled" => self.problem(&it, "node_down", format!(
                "the async runtime of node {name} is stuck, none of its services answers; if this lasts: {}", how_to_restart(node)
            )),
            state if tone == Tone::Bad => {
                self.problem(&it, "node_down", format!("node {name} is {}", state.replace('_', "-")));
            }
            _ if node.leaked_threads > 0 => {
                let threads = count(node.leaked_threads, "thread");
                self.problem(&it, "leaked_threads", format!(
                    "node {name} has leaked {threads}; to free them: {}", how_to_restart(node)
                ));
            }
            _ => self.problems.extend(proxies::cannot_reach(node, fleet).map(|text| it.is("node_cut_off", text))),
        }
        tone != Tone::Bad
    }

    /// Pods come and go, so that is a problem only if a ward has no other node. Then one of its nodes reports it.
    fn ephemeral_node_is_away(&mut self, node: &Node, fleet: &Fleet) {
        let name = name_of(node);
        let it = About::Node(name.to_owned());
        let speaks_for_it = |other: &str| {
            let Some(other) = find_node(fleet, other) else { return false };
            match node_state(other).0.as_str() {
                "left" | "on_trial" => false,
                "missing" | "unreachable" => name_of(other) < name,
                _ => true,
            }
        };
        let is_lost = |wanted: &&str| {
            !fleet.wards.iter().any(|ward| short_name(ward) == *wanted && speaks_for_it(&ward.node))
        };
        let own = fleet.wards.iter().filter(|ward| ward.node == name).map(short_name);
        let lost: Vec<_> = own.filter(is_lost).collect();
        if lost.is_empty() {
            let text = format!("node {name} is away; it is ephemeral, and is forgotten unless it returns");
            return self.notice(&it, "node_away", text);
        }
        let state =
            if node.attending { format!("node {name} is unreachable") } else { missing(node, now(fleet)) };
        self.problem(&it, "node_down", format!("no node hosts {}: {state}", list(lost, 5)));
    }
}

/// Describes a node that is not connected.
pub fn missing(node: &Node, now: DateTime<Utc>) -> String {
    let name = name_of(node);
    let Some(since) = node.away_since else {
        let output = match node.launcher.as_str() {
            "process" => format!("; for its output, see {name}.log in the supervisor's data directory"),
            _ => String::new(),
        };
        return format!("node {name} is missing: it has not connected yet{output}");
    };
    let hint = if node.launcher.is_empty() {
        // `forget` would leave the certificate of its machine valid.
        let has_joined = node.info.as_ref().is_some_and(|it| it.joined);
        let command = if has_joined { "remove" } else { "forget" };
        format!("; if it will not come back: wardkeep node {command} {}", quoted(name))
    } else {
        String::new()
    };
    let at = date(Some(since)).map_or_default(|at| at.to_rfc3339_opts(SecondsFormat::Secs, true));
    format!("node {name} is missing since {at}, {} ago{hint}", age(Some(since), now))
}
