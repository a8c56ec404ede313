//! Publishes snapshots of the fleet, and decides how often.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use wardkeep_proto::v1;
use wardkeep_report::releases;
use wardkeep_server::offers;

/// Minimum interval between snapshots in which only work counters have changed. Changes of state are
/// published sooner.
const COUNTERS_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum interval between snapshots. For a large fleet it grows, so that making snapshots takes at most a
/// tenth of the task's time.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct Snapshots {
    fleet: watch::Sender<Arc<v1::Fleet>>,
    directory: watch::Sender<Arc<v1::DirectoryView>>,
    watchers: watch::Sender<()>,
    /// Whether there are changes since the last snapshot, apart from those of work counters.
    pub(crate) state_changed: bool,
    pub(crate) counters_changed: bool,
    published_at: Instant,
    /// Minimum time until the next snapshot.
    interval: Duration,
}

impl Snapshots {
    /// `fleet` is for operators, `directory` for clients.
    pub(crate) fn new(
        fleet: watch::Sender<Arc<v1::Fleet>>,
        directory: watch::Sender<Arc<v1::DirectoryView>>,
        watchers: watch::Sender<()>,
    ) -> Self {
        Self {
            fleet,
            directory,
            watchers,
            state_changed: true,
            counters_changed: false,
            published_at: Instant::now(),
            interval: MIN_INTERVAL,
        }
    }

    /// When the next snapshot is due. `None` if nothing has changed since the last one.
    pub(crate) fn due(&self) -> Option<Instant> {
        if self.state_changed {
            Some(self.published_at + self.interval)
        } else {
            self.counters_changed.then(|| self.published_at + self.interval.max(COUNTERS_INTERVAL))
        }
    }

    pub(crate) fn latest(&self) -> Arc<v1::Fleet> {
        self.fleet.borrow().clone()
    }

    /// Number of clients that watch the directory.
    pub(crate) fn watchers(&self) -> usize {
        self.watchers.receiver_count()
    }

    /// Publishes a snapshot. The work on it began at `begun`.
    pub(crate) fn publish(&mut self, mut fleet: v1::Fleet, begun: Instant) {
        let members = directory_members(&fleet, &self.directory.borrow());
        remove_left_nodes(&mut fleet);
        self.directory.send_if_modified(|view| {
            let changed = view.members != members || view.version == 0;
            if changed {
                *view = Arc::new(v1::DirectoryView { version: view.version + 1, members });
            }
            changed
        });
        self.fleet.send_replace(Arc::new(fleet));
        (self.state_changed, self.counters_changed, self.published_at) = (false, false, Instant::now());
        self.interval = MIN_INTERVAL.max(begun.elapsed() * 9);
    }
}

/// The members in the directory: all nodes that have connected, with the services they offer. Nodes of an
/// earlier supervisor may be about to reconnect, and clients must not treat them as unhealthy. So they stay as they were
/// `before`, when this one stood by, or are left out.
fn directory_members(fleet: &v1::Fleet, before: &v1::DirectoryView) -> Vec<v1::Member> {
    let before: HashMap<_, _> =
        before.members.iter().filter_map(|member| Some((&member.node.as_ref()?.name, member))).collect();
    let mut wards: HashMap<&str, Vec<&v1::Ward>> = HashMap::new();
    for ward in &fleet.wards {
        wards.entry(&ward.node).or_default().push(ward);
    }
    // A node that has left does not come back with its methods.
    let left: HashSet<_> =
        fleet.nodes.iter().filter(|it| it.left).filter_map(|it| Some(&it.info.as_ref()?.name)).collect();
    let specs =
        fleet.wards.iter().filter(|ward| !left.contains(&ward.node)).filter_map(|ward| ward.spec.as_ref());
    let methods: BTreeSet<&str> = specs.flat_map(|spec| &spec.methods).map(String::as_str).collect();
    let withheld = releases::withheld(fleet);
    let attended = fleet.nodes.iter().filter_map(|node| Some((node, node.info.as_ref()?)));
    attended
        .filter(|(_, info)| !info.boot_id.is_empty() && !info.on_trial)
        .filter_map(|(node, info)| {
            if node.verdict() == v1::Verdict::Unspecified {
                return before.get(&info.name).copied().cloned();
            }
            let healthy = node.verdict() == v1::Verdict::Healthy;
            let ready = healthy && node.attending && !node.draining;
            let wards = wards.get(info.name.as_str()).into_iter().flatten();
            let offers = wards.flat_map(|ward| {
                let withheld = withheld.iter().any(|it| std::ptr::eq(*it, *ward));
                offers::of_ward(ward, ready && !withheld, &methods)
                    .map(move |it| v1::Offer { withheld, ..it })
            });
            let is_silent = !node.attending || node.suspected || node.verdict() == v1::Verdict::Unreachable;
            Some(v1::Member {
                ready,
                offers: offers.collect(),
                node: Some(info.clone()),
                suspected: node.suspected,
                unresponsive: !healthy,
                draining: node.attending && node.draining,
                unheard: is_silent && !node.left,
            })
        })
        .collect()
}

/// Removes the wards of nodes that left on purpose, and the groups that have no other members.
fn remove_left_nodes(fleet: &mut v1::Fleet) {
    let names = fleet.nodes.iter().filter(|node| node.left).filter_map(|node| node.info.as_ref());
    let left: HashSet<String> = names.map(|info| info.name.clone()).collect();
    if left.is_empty() {
        return;
    }
    fleet.wards.retain(|ward| !left.contains(&ward.node));
    fleet.groups.retain_mut(|group| {
        let is_empty = group.members.is_empty();
        group.members.retain(|ward| ward.split_once('/').is_none_or(|(node, _)| !left.contains(node)));
        is_empty || !group.members.is_empty()
    });
}
