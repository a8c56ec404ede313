//! The tree of nested groups: which group contains which, and the start order of all wards in them.

use std::{collections::BTreeSet, iter, sync::Arc};

use crate::{
    state::{Group, Intent, Member, Origin, Ward},
    steward::Steward,
    types::{GroupSpec, NodeName, Restart, WardId},
};

/// Maximum number of levels of nested groups.
pub const MAX_DEPTH: usize = 16;

/// Position in the start order: rank of the node, slot on the node.
type Place = (Option<u64>, Option<u32>);

impl Steward {
    /// Adds the description of a group, unless there is one already.
    pub(crate) fn declare(&mut self, spec: GroupSpec, origin: Origin) {
        let known = self.groups.get(&spec.name).map(|group| group.origin);
        if known.is_none_or(|known| known == Origin::Implied && origin != Origin::Implied) {
            self.describe(spec, origin);
        }
    }

    pub(crate) fn describe(&mut self, spec: GroupSpec, origin: Origin) {
        let (name, parent) = (spec.name.clone(), spec.parent.clone());
        match self.groups.get_mut(&name) {
            Some(group) => (group.spec, group.origin) = (spec, origin),
            None => {
                self.groups.insert(name.clone(), Group::new(spec, origin));
                self.recall_group(&name);
            }
        }
        self.unlink(&name);
        if let Some(parent) = parent {
            self.link(&name, parent);
        }
    }

    /// Replaces the description of a group. A node cannot replace one from the configuration.
    pub(crate) fn redescribe(&mut self, spec: GroupSpec, by: Option<NodeName>) {
        let name = spec.name.clone();
        let origin = if by.is_some() { Origin::Declared } else { Origin::Configured };
        let configured = self.groups.get(&name).is_some_and(|group| group.origin == Origin::Configured);
        if !configured || by.is_none() {
            self.dirty.insert(name.clone());
            self.describe(spec, origin);
        }
        if let (Some(group), Some(by)) = (self.groups.get_mut(&name), by) {
            group.declared_by.insert(by);
        }
        self.prune_groups();
    }

    /// Removes a description of a group: that of a node, or that from the configuration.
    pub(crate) fn withdraw(&mut self, name: &Arc<str>, by: Option<&NodeName>) {
        let Some(group) = self.groups.get_mut(name) else { return };
        let nobody = match by {
            Some(node) => {
                group.declared_by.remove(node);
                group.origin == Origin::Declared && group.declared_by.is_empty()
            }
            None => group.origin == Origin::Configured,
        };
        if nobody {
            self.dirty.insert(name.clone());
            self.describe(GroupSpec::new(name.clone()), Origin::Implied);
        }
        self.prune_groups();
    }

    /// Records that a node declares these groups and no others.
    pub(crate) fn declares(&mut self, node: &NodeName, groups: &BTreeSet<Arc<str>>) {
        for (name, group) in &mut self.groups {
            if groups.contains(name) {
                group.declared_by.insert(node.clone());
            } else {
                group.declared_by.remove(node);
            }
        }
    }

    fn link(&mut self, name: &Arc<str>, parent: Arc<str>) {
        self.declare(GroupSpec::new(parent.clone()), Origin::Implied);
        let circle = self.chain(&parent).any(|group| group.spec.name == *name);
        if circle || self.chain(&parent).count() + self.height(name) > MAX_DEPTH {
            return;
        }
        if let Some(group) = self.groups.get_mut(&parent) {
            group.subgroups.insert(name.clone());
        }
        if let Some(group) = self.groups.get_mut(name) {
            group.parent = Some(parent);
        }
    }

    fn unlink(&mut self, name: &Arc<str>) {
        let parent = self.groups.get_mut(name).and_then(|group| group.parent.take());
        if let Some(parent) = parent {
            if let Some(group) = self.groups.get_mut(&parent) {
                group.subgroups.remove(name);
            }
            self.dirty.insert(parent);
        }
    }

    /// Number of levels from this group down.
    fn height(&self, name: &str) -> usize {
        let below = self.groups.get(name).into_iter().flat_map(|group| &group.subgroups);
        1 + below.map(|name| self.height(name)).max().unwrap_or(0)
    }

    /// Removes groups that have neither a description nor members.
    pub(crate) fn prune_groups(&mut self) {
        loop {
            let idle = self.groups.values().filter(|group| !group.is_worth_keeping());
            let gone: Vec<_> = idle.map(|group| group.spec.name.clone()).collect();
            if gone.is_empty() {
                return;
            }
            for name in gone {
                self.unlink(&name);
                self.groups.remove(&name);
                self.dirty.insert(name);
            }
        }
    }

    /// A group and its ancestors, innermost first.
    pub(crate) fn chain(&self, name: &str) -> impl Iterator<Item = &Group> {
        let up = |group: &&Group| group.parent.as_ref().and_then(|parent| self.groups.get(parent));
        iter::successors(self.groups.get(name), up)
    }

    /// The groups that contain a ward, innermost first.
    pub(crate) fn groups_of(&self, id: &WardId) -> impl Iterator<Item = &Group> {
        self.wards.get(id).and_then(Ward::group).into_iter().flat_map(|group| self.chain(group))
    }

    pub(crate) fn names_of_groups(&self, id: &WardId) -> Vec<Arc<str>> {
        self.groups_of(id).map(|group| group.spec.name.clone()).collect()
    }

    pub(crate) fn change_groups(&mut self, names: &[Arc<str>], change: impl Fn(&mut Group)) {
        for name in names {
            if let Some(group) = self.groups.get_mut(name) {
                change(group);
            }
        }
    }

    /// The nodes that host wards of a group or of groups nested in it.
    pub fn nodes_of_group(&self, name: &str) -> BTreeSet<NodeName> {
        self.wards_in(name).into_iter().map(|id| id.node).collect()
    }

    /// A group and all groups nested in it.
    pub(crate) fn subtree(&self, name: &Arc<str>) -> Vec<Arc<str>> {
        let mut all = vec![name.clone()];
        let mut next = 0;
        while let Some(group) = all.get(next).and_then(|name| self.groups.get(name)) {
            all.extend(group.subgroups.iter().cloned());
            next += 1;
        }
        all
    }

    /// The members of a group in start order. A nested group has the place of its first ward. It is left out
    /// if it has none.
    pub(crate) fn members(&self, name: &str) -> Vec<Member> {
        let Some(group) = self.groups.get(name) else { return Vec::new() };
        let ward = |id: &WardId| Member::Ward(id.clone());
        if group.subgroups.is_empty() {
            return self.wards.ids(&group.members).map(ward).collect();
        }
        let wards = self.wards.ids(&group.members).map(|id| (self.place(id), ward(id)));
        let subgroup = |name: &Arc<str>| Some((self.first_place(name)?, Member::Group(name.clone())));
        let mut placed: Vec<_> = wards.chain(group.subgroups.iter().filter_map(subgroup)).collect();
        placed.sort_by_key(|(place, _)| *place);
        placed.into_iter().map(|(_, member)| member).collect()
    }

    /// All wards of a group and of groups nested in it, in start order.
    pub(crate) fn wards_in(&self, name: &str) -> Vec<WardId> {
        self.members(name).iter().flat_map(|member| self.wards_of_member(member)).collect()
    }

    pub(crate) fn wards_of_member(&self, member: &Member) -> Vec<WardId> {
        match member {
            Member::Ward(id) => self.wards.contains(id).then(|| id.clone()).into_iter().collect(),
            Member::Group(name) => self.wards_in(name),
        }
    }

    pub(crate) fn place(&self, id: &WardId) -> Place {
        (self.nodes.get(&id.node).map(|node| node.rank), self.wards.get(id).map(|ward| ward.slot))
    }

    fn first_place(&self, name: &str) -> Option<Place> {
        let group = self.groups.get(name)?;
        let own = self.wards.ids(&group.members).next().map(|id| self.place(id));
        own.into_iter().chain(group.subgroups.iter().filter_map(|name| self.first_place(name))).min()
    }

    /// Sorts the members of the groups that these wards are in: by the first session of their nodes, then as
    /// the node lists them.
    pub(crate) fn sort_members(&mut self, wards: &[WardId]) {
        let groups: BTreeSet<_> =
            wards.iter().filter_map(|id| self.wards.get(id)?.group().cloned()).collect();
        for name in groups {
            let Some(group) = self.groups.get_mut(&name) else { continue };
            let mut members = std::mem::take(&mut group.members);
            members.sort_by_cached_key(|place| self.wards.at(*place).map(|ward| self.place(&ward.id)));
            if let Some(group) = self.groups.get_mut(&name) {
                group.members = members;
            }
        }
    }

    /// Whether a member counts for the automatic shutdown of its group.
    pub(crate) fn is_significant(&self, member: &Member) -> bool {
        let (significant, restart) = match member {
            Member::Ward(id) => self.wards.get(id).map(|ward| (ward.spec().significant, ward.spec().restart)),
            Member::Group(name) => {
                self.groups.get(name).map(|group| (group.spec.significant, group.spec.restart))
            }
        }
        .unwrap_or_default();
        significant && restart != Restart::Permanent
    }

    /// Whether a member is running or going to be started.
    pub(crate) fn is_active(&self, member: &Member) -> bool {
        let up = |ward: &Ward| ward.intent == Intent::Up;
        match member {
            Member::Ward(id) => self.wards.get(id).is_some_and(up),
            Member::Group(name) => {
                self.groups.get(name).is_some_and(|group| !group.over)
                    || self.wards_in(name).iter().any(|id| self.wards.get(id).is_some_and(up))
            }
        }
    }
}
