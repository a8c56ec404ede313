//! Launches the processes of nodes: decides when, and how often to try again.

use std::time::Duration;

use crate::{
    state::{Launch, Node, seconds},
    steward::Steward,
    types::{Action, Backoff, Cause, NodeName, Time, Verdict, What},
};

impl Node {
    /// Whether the node has never connected, but is expected to.
    pub(crate) fn is_awaited(&self) -> bool {
        let is_expected = self.launch.as_ref().map_or(self.remembered, |launch| launch.awaited);
        self.heard.is_none() && is_expected && !self.is_gone()
    }
}

impl Steward {
    pub(crate) fn launchable(&mut self, name: &NodeName, takes: Duration, awaited: bool) {
        let active_now = self.active_now();
        let node = self.node_entry(name);
        if node.heard.is_none() && node.launch.is_none() {
            node.heard_active = active_now;
        }
        // Its process is running, or is being started now.
        let last = (!awaited && !node.attached).then_some(active_now.saturating_add(takes));
        let launch = node.launch.get_or_insert_with(|| Launch { last, ..Launch::default() });
        launch.takes = takes;
        launch.is_external = awaited;
        launch.awaited = awaited && node.heard.is_none();
        self.touched_nodes.insert(name.clone());
    }

    pub(crate) fn unlaunchable(&mut self, name: &NodeName) {
        let Some(node) = self.node_mut(name) else { return };
        node.launch = None;
        if node.heard.is_none() && !node.remembered {
            self.forget(name);
        }
    }

    pub(crate) fn process_exited(&mut self, name: &NodeName, cause: &Cause) {
        // A node that takes too long to stop is killed. That is no failure.
        let Some(node) = self.node_mut(name).filter(|node| !node.is_gone()) else { return };
        if node.launch.as_mut().is_some_and(|launch| std::mem::take(&mut launch.ends_old)) {
            return;
        }
        node.exited = true;
        self.plan_launch(name, cause.clone());
    }

    pub(crate) fn asked_launch(&mut self, name: &NodeName, cause: Cause) {
        let active_now = self.active_now();
        let Some(node) = self.node_mut(name) else { return };
        let exited = node.exited;
        let Some(launch) = &mut node.launch else { return };
        launch.begin(active_now, exited);
        if std::mem::take(&mut node.for_good) {
            node.left = Some(active_now);
        }
        self.note(Some(name), None, What::NodeLaunch { delay: Duration::ZERO }, cause.clone());
        self.out.push(Action::Launch { node: name.clone(), cause });
    }

    pub(crate) fn launched(&mut self, name: &NodeName) {
        let active_now = self.active_now();
        let launch = self.node_mut(name).and_then(|node| node.launch.as_mut());
        if let Some(last) = launch.and_then(|launch| launch.last.as_mut()) {
            *last = active_now;
        }
    }

    pub(crate) fn launch_failed(&mut self, name: &NodeName, cause: Cause) {
        if !self.ready(name) && !self.nodes.get(name).is_some_and(Node::is_gone) {
            self.plan_launch(name, cause);
        }
    }

    /// Counts the node as unreachable, and plans the next launch if it has a launcher.
    fn plan_launch(&mut self, name: &NodeName, cause: Cause) {
        self.judge_node(name, Verdict::Unreachable, cause.clone());
        let (now, seed) = (self.now, self.config.seed);
        let Some(node) = self.node_mut(name) else { return };
        let Some(launch) = node.launch.as_mut().filter(|launch| launch.due.is_none()) else { return };
        let delay = launch.streak.next(&Backoff::default(), now, seed, name);
        launch.due = Some((now.saturating_add(delay), cause.clone()));
        self.note(Some(name), None, What::NodeLaunch { delay }, cause);
    }

    pub(crate) fn wake_launch(&mut self, name: &NodeName, active_now: Time) {
        let now = self.now;
        let Some(node) = self.node_mut(name) else { return };
        let (since, exited) = (node.heard_active, node.exited);
        let Some(launch) = &mut node.launch else { return };
        if let Some((_, cause)) = launch.due.take_if(|(at, _)| *at <= now) {
            launch.begin(active_now, exited);
            return self.out.push(Action::Launch { node: name.clone(), cause });
        }
        let last = launch.last;
        if self.nodes.get(name).and_then(|node| self.launch_planned_at(node)).is_none_or(|at| active_now < at)
        {
            return;
        }
        let ago = |since| seconds(active_now.saturating_sub(since));
        let reason = match last {
            Some(last) => format!("launched {} ago, but it has not connected since", ago(last)),
            None => format!("unreachable for {}", ago(since)),
        };
        self.plan_launch(name, Cause::because(reason));
    }

    /// When (active) a launch is planned: for a launched process that has not connected in time, or for a
    /// node that is unreachable.
    fn launch_planned_at(&self, node: &Node) -> Option<Time> {
        let launch = node.launch.as_ref().filter(|launch| launch.due.is_none())?;
        match launch.last {
            Some(last) => Some(last.saturating_add(self.config.attend_timeout)),
            None => (node.verdict == Verdict::Unreachable)
                .then(|| node.heard_active.saturating_add(self.config.relaunch_after)),
        }
    }

    /// When [`Self::wake_launch`] has something to do for a node.
    pub(crate) fn launch_wake(&self, node: &Node) -> Option<Time> {
        let due = node.launch.as_ref().and_then(|launch| launch.due.as_ref());
        due.map(|(at, _)| *at).or(self.launch_planned_at(node).map(|at| self.to_real(at)))
    }

    /// Until when (active) a node that has never connected may take to do so.
    pub(crate) fn awaited_until(&self, node: &Node) -> Time {
        node.heard_active.saturating_add(self.config.relaunch_after)
    }
}
