//! Adds and removes wards while the node runs.
//!
//! The steward in charge is told of a removal before the ward is stopped. Otherwise it would take the end of
//! the ward for a failure and restart it. The node forgets the ward when nothing of it is running any more.

use std::sync::Arc;

use wardkeep_proto::{
    Error,
    v1::{self, node_message::Kind as Up},
};
use wardkeep_server::wire;
use wardkeep_steward::{Event, GroupSpec, WardId};

use crate::{
    control::{Answer, ControlLoop},
    error::NodeError,
    serving::Offer,
    ward::{Ward, rules},
};

/// Checks the settings of the ward itself, without regard to other wards.
pub(crate) fn check_ward(ward: &Ward) -> Result<(), String> {
    wire::check_name("ward", ward.name())?;
    if let Some(group) = &ward.spec.group {
        wire::check_name("group", group)?;
    }
    ward.check()
}

impl ControlLoop {
    /// Adds a single ward, if it fits into the start order. `config apply` checks the order of its whole file instead.
    pub(crate) fn add_in_order(&mut self, ward: Ward) -> Result<(), Error> {
        if !ward.rules.after.is_empty() {
            self.check_order(std::slice::from_ref(&ward), &[], &self.setup.leadership.groups)?;
        }
        self.add_ward(ward)
    }

    /// Adds a ward and tells the steward in charge, which starts it.
    pub(crate) fn add_ward(&mut self, ward: Ward) -> Result<(), Error> {
        self.check(&ward)?;
        let (serves, route) = (ward.answers_calls(), self.setup.routes.route(&ward)?);
        let slot = self.setup.host.add(ward, route);
        if serves && let Err(error) = self.setup.routes.lead_to(self.setup.host.routes()) {
            self.setup.host.forget(slot);
            return Err(error);
        }
        self.show_health(slot, v1::WardState::Stopped);
        self.announce_ward(slot);
        Ok(())
    }

    /// Checks whether the ward can be added to this node.
    pub(crate) fn check(&self, ward: &Ward) -> Result<(), Error> {
        let host = &self.setup.host;
        if self.setup.supervisor.is_some() && host.wards.len() >= wire::MOST_WARDS {
            let node = self.name().to_owned();
            return Err(NodeError::TooManyWards { node, most: wire::MOST_WARDS }.into());
        }
        check_ward(ward).map_err(NodeError::Misconfigured)?;
        if host.routes().any(|(other, _)| other.name() == ward.name()) {
            let twice = format!("node {} has a ward named {} already", self.name(), ward.name());
            return Err(NodeError::Misconfigured(twice).into());
        }
        Ok(())
    }

    /// Checks the start order of the node's wards, if these are added or changed and those are `removed`.
    pub(crate) fn check_order(
        &self,
        new: &[Ward],
        removed: &[&str],
        groups: &[GroupSpec],
    ) -> Result<(), Error> {
        let described = |old: &'_ Ward| new.iter().position(|ward| ward.name() == old.name());
        let staying =
            self.setup.host.routes().map(|(ward, _)| ward).filter(|old| !removed.contains(&old.name()));
        let mut wards: Vec<_> = staying.map(|old| described(old).map_or(old, |at| &new[at])).collect();
        wards.extend(new.iter().filter(|ward| self.setup.host.slot(ward.name()).is_none()));
        let checked = rules::checked_order(&wards, groups);
        checked.map(drop).map_err(|error| NodeError::Misconfigured(error.what).into())
    }

    /// Tells the steward in charge about a ward that was added or has new settings.
    pub(crate) fn announce_ward(&mut self, slot: u32) {
        let Some(hosted) = self.setup.host.at(slot) else { return };
        if let Some(route) = hosted.route() {
            route.warn_of_idle_patterns(hosted.ward.services());
        }
        let (ward, report) = (v1::Ward { results: None, ..hosted.view(self.name()) }, hosted.report());
        self.setup.leadership.set_rules(&hosted.ward);
        self.tell_own_steward(Event::WardJoined { node: self.name().into(), ward: report });
        self.send(Up::WardJoined(v1::WardJoined { slot, ward: Some(ward) }));
        self.publish();
    }

    /// Leads calls to the services that a program has turned out to offer.
    pub(crate) fn offer(&mut self, slot: u32, offer: Arc<Offer>) {
        let Some(before) = self.setup.host.replace_offer(slot, offer.clone()) else { return };
        let routed = if offer == before { Ok(()) } else { self.reroute(slot, &before.services) };
        if routed.is_err() {
            self.setup.host.replace_offer(slot, before);
        } else if offer.services != before.services || offer.methods != before.methods {
            self.announce_ward(slot);
        }
        if let Some(hosted) = self.setup.host.at_mut(slot) {
            let hint = "to offer only some services, list them in `serve = { services = [...] }`";
            hosted.more().not_offered =
                routed.err().map(|error| (offer, format!("{}; {hint}", error.what())));
        }
        self.setup.host.note(slot, None);
    }

    /// Updates the routes after a ward's services have changed. Those that it had `before`, and has no more, lose their
    /// health status.
    pub(crate) fn reroute(&mut self, slot: u32, before: &[String]) -> Result<(), Error> {
        self.setup.routes.lead_to(self.setup.host.routes())?;
        // Another ward may have waited for one of these services.
        let host = &mut self.setup.host;
        let others = host.wards.iter().filter(|other| other.slot != slot);
        host.offers.extend(
            others.filter_map(|other| Some((other.slot, other.more.as_ref()?.not_offered.clone()?.0))),
        );
        for service in before {
            if !self.setup.host.services(slot).contains(service) {
                self.setup.health.remove(service);
            }
        }
        Ok(())
    }

    /// Removes a ward. `answer` is told when it is gone.
    pub(crate) fn remove(&mut self, ward: &str, answer: Answer) {
        match self.setup.host.slot(ward) {
            Some(slot) => {
                self.begin_removal(slot);
                self.removal_answers.push((slot, answer));
            }
            None => {
                let (node, ward) = (self.name().to_owned(), ward.to_owned());
                let _ = answer.send(Err(NodeError::NoSuchWard { node, ward }.into()));
            }
        }
    }

    /// Makes the steward in charge forget the ward, then stops it. [`Self::finish_removals`] does the rest.
    pub(crate) fn begin_removal(&mut self, slot: u32) {
        let Some(ward) = self.setup.host.name(slot) else { return };
        if let Some(releases) = self.setup.host.releases(slot) {
            releases.remove();
        }
        self.setup.host.keep_stopped(slot, false);
        self.setup.host.dismiss(slot);
        self.tell_own_steward(Event::WardLeft { ward: WardId::new(self.name(), ward) });
        self.send(Up::WardLeft(v1::WardLeft { slot }));
        if let Some(number) = self.setup.host.running(slot) {
            // Cannot fail: `number` is the current incarnation.
            let _ = self.setup.host.stop(slot, number, None);
        }
        self.publish();
    }

    /// Forgets removed wards that have ended. Returns whether there were any.
    pub(crate) fn finish_removals(&mut self) -> bool {
        let departed = self.setup.host.departed();
        for slot in &departed {
            let Some(ward) = self.setup.host.forget(*slot) else { continue };
            if ward.answers_calls()
                && let Err(error) = self.reroute(*slot, ward.services())
            {
                tracing::warn!(node = %self.name(), %error, "cannot update the routes after the removal of a ward");
            }
            for (_, answer) in self.removal_answers.extract_if(.., |(of, _)| of == slot) {
                let _ = answer.send(Ok(()));
            }
        }
        !departed.is_empty()
    }
}
