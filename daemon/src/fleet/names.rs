//! Makes sure that a name belongs to one node at a time. A node that has a name and still answers keeps it.
//! Another process that claims the name is refused, and operators see the conflict for a while. If the node
//! no longer answers, the new process takes its place.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use chrono::Utc;
use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_proto::{
    Error, timestamp,
    v1::{self, steward_message::Kind as Down},
};
use wardkeep_steward::Steward;

use crate::{
    error::SupervisorError,
    fleet::{
        decision::Decision,
        messages::Claim,
        node_record::{Nodes, is_unreachable, session},
    },
};

/// A node that does not answer a ping within this time loses its name.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a granted name is reserved for the node that is about to connect. If that process has died, the
/// next one has to wait for this long. It is less than a node waits for an answer.
const GRANT_DURATION: Duration = Duration::from_secs(1);

/// How long a conflict is shown after the last attempt.
const CONFLICT_SHOWN_FOR: Duration = Duration::from_mins(5);

/// Maximum number of granted names, and of conflicts. Further ones are not remembered.
const MAX_ENTRIES: usize = 4_096;

/// Maximum number of processes that may wait for the same name.
const MAX_WAITING: usize = 64;

/// Names that are claimed, granted or disputed.
#[derive(Default)]
pub(crate) struct Names {
    /// Nodes that were pinged, to see whether they are still there.
    pings: BTreeMap<Arc<str>, PendingPing>,
    /// Names that are reserved for nodes which are about to connect.
    granted: BTreeMap<Arc<str>, Granted>,
    /// The last process that was refused each name, and when.
    conflicts: BTreeMap<Arc<str>, (Instant, v1::NameConflict)>,
    last_ping: u64,
}

struct PendingPing {
    id: u64,
    until: Instant,
    waiting: Vec<Claim>,
}

struct Granted {
    boot: Uuid,
    pid: u32,
    machine: String,
    until: Instant,
    waiting: Vec<Claim>,
}

impl Names {
    /// A process that is about to become a node asks for its name.
    pub(crate) fn claim(&mut self, claim: Claim, nodes: &Nodes, steward: &Steward) -> Vec<Decision> {
        let name: Arc<str> = claim.node.name.as_str().into();
        let (first, free) = self.check(&claim.node, claim.boot, nodes, steward);
        let mut decisions = Vec::from_iter(first);
        match free {
            Ok(()) => self.grant(name, claim),
            Err(error) => match self.waiting(&name) {
                Some(waiting) if waiting.len() < MAX_WAITING => waiting.push(claim),
                _ => decisions.push(Decision::Refuse { claim, error }),
            },
        }
        decisions
    }

    /// Checks that no other node has the name, as far as is known now. Also returns what has to be done
    /// first: a node that has the name is pinged, to see whether it is still there, or has to go.
    pub(crate) fn check(
        &mut self,
        node: &v1::NodeInfo,
        boot: Uuid,
        nodes: &Nodes,
        steward: &Steward,
    ) -> (Option<Decision>, Result<(), Error>) {
        let (name, now) = (node.name.as_str(), Instant::now());
        if let Some(granted) = self.granted.get(name).filter(|it| it.boot != boot && it.until > now) {
            return (None, Err(taken(name, granted.pid, &granted.machine)));
        }
        let Some(record) = nodes.get(name).filter(|it| it.session.is_some() && it.boot != boot) else {
            return (None, Ok(()));
        };
        let taken = Err(taken(name, record.info.pid, &record.info.machine));
        // The same process has restarted in place since, and this `Hello` from before was delayed.
        if boot < record.boot && is_same_process(&record.info, node) {
            return (None, taken);
        }
        if is_unreachable(steward, name) {
            return (Some(Decision::Evict(name.into())), Ok(()));
        }
        if self.pings.contains_key(name) {
            return (None, taken);
        }
        self.last_ping += 1;
        let (id, until) = (self.last_ping, now + PING_TIMEOUT);
        self.pings.insert(name.into(), PendingPing { id, until, waiting: Vec::new() });
        let message = Down::Ping(v1::Ping { id });
        (Some(Decision::Send { node: name.into(), message }), taken)
    }

    /// A node has answered a ping, so it keeps its name.
    pub(crate) fn answered_ping(&mut self, node: &v1::NodeInfo, ping: u64) -> Vec<Decision> {
        if self.pings.get(node.name.as_str()).is_none_or(|pending| pending.id != ping) {
            return Vec::new();
        }
        let waiting = self.pings.remove(node.name.as_str()).map_or_default(|pending| pending.waiting);
        let taken = || taken(&node.name, node.pid, &node.machine);
        waiting.into_iter().map(|claim| Decision::Refuse { claim, error: taken() }).collect()
    }

    /// Takes the names of nodes that have left or have not answered a ping in time, and decides on the claims
    /// that waited for these names.
    pub(crate) fn settle(&mut self, nodes: &Nodes) -> Vec<Decision> {
        let now = Instant::now();
        let mut decisions = Vec::new();
        let silent =
            |name: &Arc<str>, ping: &mut PendingPing| ping.until <= now || session(nodes, name).is_none();
        for (name, pending) in self.pings.extract_if(.., silent) {
            decisions.push(Decision::Evict(name));
            // The first of them gets the name.
            decisions.extend(pending.waiting.into_iter().map(Decision::Claim));
        }
        let awaited =
            |_: &Arc<str>, granted: &mut Granted| granted.until <= now && !granted.waiting.is_empty();
        for (_, granted) in self.granted.extract_if(.., awaited) {
            decisions.extend(granted.waiting.into_iter().map(Decision::Claim));
        }
        decisions
    }

    /// When the next wait for a ping or for a granted name ends.
    pub(crate) fn due(&self) -> Option<Instant> {
        let awaited = self.granted.values().filter(|granted| !granted.waiting.is_empty());
        self.pings.values().map(|pending| pending.until).chain(awaited.map(|granted| granted.until)).min()
    }

    /// The node has connected, so its name is no longer reserved. Claims that wait for it are decided next.
    pub(crate) fn release(&mut self, name: &str) {
        if let Some(granted) = self.granted.get_mut(name) {
            granted.until = Instant::now();
        }
    }

    /// Remembers that another process was refused this name, so that operators see it. Returns whether this
    /// is news.
    pub(crate) fn note_conflict(&mut self, node: &v1::NodeInfo, nodes: &Nodes) -> bool {
        let name = node.name.as_str();
        self.conflicts.retain(|_, (since, _)| since.elapsed() < CONFLICT_SHOWN_FOR);
        let is_new = !self.conflicts.contains_key(name);
        let is_same = nodes.get(name).is_some_and(|record| is_same_process(&record.info, node));
        if is_same || (is_new && self.conflicts.len() >= MAX_ENTRIES) {
            return false;
        }
        let (machine, pid, at) = (node.machine.clone(), node.pid, Some(timestamp(Utc::now())));
        self.conflicts.insert(name.into(), (Instant::now(), v1::NameConflict { machine, pid, at }));
        is_new
    }

    /// The last process that was refused this name, if that was not long ago.
    pub(crate) fn conflict(&self, name: &str) -> Option<v1::NameConflict> {
        let (since, conflict) = self.conflicts.get(name)?;
        (since.elapsed() < CONFLICT_SHOWN_FOR).then(|| conflict.clone())
    }

    fn grant(&mut self, name: Arc<str>, Claim { node, boot, answer, .. }: Claim) {
        let (now, v1::NodeInfo { pid, machine, .. }) = (Instant::now(), node);
        self.granted.retain(|_, granted| granted.until > now || !granted.waiting.is_empty());
        if self.granted.len() < MAX_ENTRIES {
            let waiting = self.granted.remove(&name).map_or_default(|granted| granted.waiting);
            self.granted.insert(name, Granted { boot, pid, machine, until: now + GRANT_DURATION, waiting });
        }
        // Sending fails if the process has ended in the meantime.
        let _ = answer.send(Ok(()));
    }

    /// The claims that wait for this name.
    fn waiting(&mut self, name: &str) -> Option<&mut Vec<Claim>> {
        match self.pings.get_mut(name) {
            Some(pending) => Some(&mut pending.waiting),
            None => self.granted.get_mut(name).map(|granted| &mut granted.waiting),
        }
    }
}

/// Whether both are the same process, judged by PID and machine.
fn is_same_process(one: &v1::NodeInfo, other: &v1::NodeInfo) -> bool {
    (one.pid, &one.machine) == (other.pid, &other.machine)
}

/// The error for a process that claims the name of another one.
fn taken(name: &str, pid: u32, machine: &str) -> Error {
    SupervisorError::NameTaken { name: name.to_owned(), pid, machine: machine.to_owned() }.into()
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use wardkeep_steward::Config;

    use super::*;
    use crate::fleet::node_record::tests::connected;

    fn claim() -> (Claim, oneshot::Receiver<Result<(), Error>>) {
        let (answer, answered) = oneshot::channel();
        let node = v1::NodeInfo { name: "n".into(), pid: 7, ..Default::default() };
        (Claim { node, boot: Uuid::now_v7(), died: None, answer }, answered)
    }

    #[test]
    fn a_name_is_granted_once() {
        let (mut names, steward) = (Names::default(), Steward::new(Config::default()));
        let (first, mut granted) = claim();
        assert!(names.claim(first, &Nodes::new(), &steward).is_empty());
        assert!(granted.try_recv().unwrap().is_ok());
        let (second, mut waits) = claim();
        assert!(names.claim(second, &Nodes::new(), &steward).is_empty());
        assert!(waits.try_recv().is_err(), "the first node may still connect");
    }

    #[test]
    fn a_connected_node_keeps_its_name_if_it_answers_and_loses_it_if_it_is_gone() {
        let (mut names, steward, mut nodes) =
            (Names::default(), Steward::new(Config::default()), connected("n"));
        for answers in [true, false] {
            let decisions = names.claim(claim().0, &nodes, &steward);
            let [Decision::Send { message: Down::Ping(ping), .. }] = &decisions[..] else {
                panic!("no ping")
            };
            assert!(names.settle(&nodes).is_empty(), "the node has time to answer");
            if answers {
                let decisions = names.answered_ping(&nodes["n"].info, ping.id);
                assert!(matches!(&decisions[..], [Decision::Refuse { .. }]));
            } else {
                nodes.values_mut().for_each(|record| record.session = None);
                let decisions = names.settle(&nodes);
                assert!(matches!(&decisions[..], [Decision::Evict(_), Decision::Claim(_)]));
            }
        }
    }
}
