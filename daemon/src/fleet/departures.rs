//! Nodes that a person or an orchestrator has stopped or removed. They stay so, and are no problem.
//!
//! A node says goodbye if it can. Otherwise only its container engine knows that it has not failed.

use std::sync::Arc;

use chrono::Utc;
use wardkeep_config::launch::LaunchKind;
use wardkeep_proto::v1::EventKind;
use wardkeep_steward::{Departure, Event};

use crate::{
    fleet::{
        node_record::{is_unreachable, session},
        state::Fleet,
    },
    history::pending::Lane,
    launcher::{LauncherEvent, docker::ContainerNews},
};

impl Fleet {
    /// Records that a node without a session has left for good.
    pub(crate) fn has_left(&mut self, node: Arc<str>) {
        let Some(record) = self.nodes.get_mut(&node) else { return };
        record.lost_at = None;
        record.left = true;
        self.outbox.away(&node, true);
        self.step(Event::NodeDetached { node: node.clone(), departure: Departure::Left });
        let launchers = &mut self.settings.launchers;
        if launchers.of(&node) == Some(LaunchKind::Process) {
            return;
        }
        self.outbox.settle(&node, "", Lane::Process, "the node was stopped");
        // Without a launcher it is forgotten in time. One that the configuration names in full has to be remembered, or
        // the next supervisor would launch it.
        if !launchers.names(&node) {
            let unlaunchable = launchers.forget(&node);
            self.step_all(unlaunchable);
        }
    }

    /// A node that had left is being started, so it is missing from now on until it connects.
    pub(crate) fn expect_again(&mut self, node: &str) {
        let Some(record) = self.nodes.get_mut(node).filter(|record| record.left) else { return };
        record.left = false;
        record.away_since = Some(Utc::now());
        self.outbox.away(node, false);
        self.snapshots.state_changed = true;
        let launchable = self.settings.launchers.find(node);
        self.step_all(launchable);
        self.step(Event::NodeDetached { node: node.into(), departure: Departure::Restarts });
    }

    /// The launcher has seen something happen to the container of a node.
    pub(crate) fn container_news(&mut self, node: &str, news: ContainerNews) {
        let answers = session(&self.nodes, node).is_some() && !is_unreachable(&self.steward, node);
        let Some(record) = self.nodes.get_mut(node) else { return };
        match news {
            ContainerNews::Started => self.expect_again(node),
            ContainerNews::NotFound(what) if answers => {
                record.has_unknown_container = true;
                let text =
                    format!("cannot be launched: {what}; correct `container` in the supervisor's file");
                self.record_event(EventKind::Steward, node, text, "");
            }
            ContainerNews::NotFound(_) if record.has_unknown_container => {}
            // The news is late, and the node runs again.
            _ if answers => {}
            _ if record.left => {}
            ContainerNews::Stopped(what) | ContainerNews::NotFound(what) => {
                self.lose(node);
                self.record_event(EventKind::Steward, node, format!("has left: {what}"), "");
                self.has_left(node.into());
            }
        }
    }

    /// A launch has found that the container of a node was stopped or is unknown.
    pub(crate) fn launch_left_alone(&mut self, node: String, news: ContainerNews) {
        let record = self.nodes.get(node.as_str());
        match news {
            // It has never been seen, so its name is probably wrong. That must not look like a removal.
            ContainerNews::NotFound(why) if record.is_none_or(|record| record.has_unknown_container) => {
                self.launcher_event(LauncherEvent::Done { node, outcome: Err(why) });
            }
            ContainerNews::Stopped(what) if record.is_none() => {
                self.record_event(EventKind::Steward, &node, format!("is not launched: {what}"), "");
                self.outbox.settle(&node, "", Lane::Process, "the node was stopped");
                self.step(Event::NodeUnlaunchable { node: node.into() });
            }
            news => self.container_news(&node, news),
        }
    }
}
