//! Applies the node's configuration file while the node runs.
//!
//! The file is compared with the configuration that was last applied, and with the releases that run. Only the differences are applied.
//! All changes are checked before the first one is made. Some changes need a restart of their ward. The
//! answer names these wards, and the steward restarts them.

use wardkeep_proto::{
    Error,
    v1::{self, ConfigAction, ConfigEffect, node_message::Kind as Up},
};
use wardkeep_server::{
    config_diff::{self, named},
    upgrade, wire,
};
use wardkeep_steward::{Cause, Event, Phase, WardId};

use crate::{
    config::NodeConfig,
    control::{Answer, Applying, ConfigRead, ControlLoop, check_ward},
    error::NodeError,
};

/// Stands for the command ID if a signal, or the program itself, has asked to reload the file. The supervisor
/// still records the result.
const BY_SIGNAL: u64 = 0;

const BUSY: &str = "its configuration is already being applied: try again when that is done";

fn restarts(changes: &[v1::ConfigChange], ward: &str) -> bool {
    changes.iter().any(|change| change.name == ward && change.effect() == ConfigEffect::Restarts)
}

fn is_of_release(change: &v1::ConfigChange, ward: &str) -> bool {
    let v1::ConfigChange { noun, name, key, .. } = change;
    noun == "ward" && name == ward && (key == "command" || key == "dir" || key.starts_with("env."))
}

fn changes_release(changes: &[v1::ConfigChange], ward: &str) -> bool {
    changes.iter().any(|change| is_of_release(change, ward))
}

impl ControlLoop {
    pub(crate) fn reload(&mut self) {
        if self.setup.config.is_none() {
            tracing::warn!(node = %self.name(), "there is no configuration file to apply");
        } else if let Err(error) = self.begin_apply(BY_SIGNAL, v1::ApplyConfig::default()) {
            self.answer_apply_error(BY_SIGNAL, error);
        }
    }

    /// Like [`Self::reload`], for an owner that tries again. It alone hears of a refusal.
    pub(crate) fn reload_for(&mut self, answer: Answer) {
        let is_free = self.applying.is_none() && self.config_reads.is_empty() && !upgrade::is_leaving();
        let Some(read) = self.setup.config.as_ref().filter(|_| is_free).map(|file| file.read.clone()) else {
            return drop(answer.send(Err(NodeError::Unfit(BUSY.to_owned()).into())));
        };
        let (command, how) = (BY_SIGNAL, v1::ApplyConfig::default());
        self.config_reads.spawn_blocking(move || ConfigRead {
            command,
            how,
            read: read(),
            answer: Some(answer),
        });
    }

    /// Starts to read the file, on a thread where that may block. [`Self::apply`] goes on with the result.
    pub(crate) fn begin_apply(&mut self, command: u64, how: v1::ApplyConfig) -> Result<(), Error> {
        let Some(file) = &self.setup.config else {
            let answer = v1::ConfigAnswer { id: command, hosted_from_code: true, ..Default::default() };
            self.send(Up::ConfigAnswer(answer));
            return Ok(());
        };
        if upgrade::is_leaving() {
            return Err(NodeError::Unfit("it is being upgraded: try again in a moment".to_owned()).into());
        }
        if self.applying.is_some() || !self.config_reads.is_empty() {
            return Err(NodeError::Unfit(BUSY.to_owned()).into());
        }
        let read = file.read.clone();
        self.config_reads.spawn_blocking(move || ConfigRead { command, how, read: read(), answer: None });
        Ok(())
    }

    /// Applies the file that was read, or answers what it would change.
    pub(crate) fn apply(&mut self, asked: ConfigRead) {
        let ConfigRead { command, how, read, answer } = asked;
        let made = read.map_err(|what| NodeError::Unfit(what).into()).and_then(|mut now| {
            let held_back = if how.force { Vec::new() } else { self.hold_back(&mut now) };
            if how.dry_run {
                return self.preview(command, &now, held_back);
            }
            self.apply_changes(command, now, held_back, how.force)
        });
        match (answer, made) {
            (Some(answer), made) => drop(answer.send(made)),
            (None, Err(error)) => self.answer_apply_error(command, error),
            (None, Ok(())) => {}
        }
    }

    /// Takes back the changes of wards that would restart with a rejected release. Returns their names.
    fn hold_back(&mut self, after: &mut NodeConfig) -> Vec<String> {
        let (changes, mut held_back) = (self.changes_to_running(after), Vec::new());
        let host = &mut self.setup.host;
        for ward in &mut after.wards {
            let name = ward.name().to_owned();
            let Some(before) = host.slot(&name).and_then(|slot| host.at(slot)).map(|it| it.ward.clone())
            else {
                continue;
            };
            if !restarts(&changes, &name)
                || !host.would_start_rejected(ward, changes_release(&changes, &name))
            {
                continue;
            }
            *ward = before;
            held_back.push(name);
        }

        for name in &held_back {
            let entries = self.setup.config.iter().flat_map(|file| &file.now.entries);
            for entry in entries.filter(|it| it.is("ward", name)) {
                after.replace_entry(name, entry);
            }
        }
        held_back
    }

    pub(crate) fn answer_apply_error(&mut self, command: u64, error: Error) {
        let error = Some(self.record_error(error));
        self.send(Up::ConfigAnswer(v1::ConfigAnswer { id: command, error, ..Default::default() }));
    }

    pub(super) fn changes_to(&self, after: &NodeConfig) -> Vec<v1::ConfigChange> {
        let before = self.setup.config.as_ref().map(|file| file.now.entries.as_slice());
        let mut changes = config_diff::diff(before.unwrap_or_default(), &after.entries);
        if self.setup.is_part_of_up {
            // `wardkeep node restart` would be refused.
            for refused in changes.iter_mut().filter(|it| it.effect() == ConfigEffect::Refused) {
                "restart `up`".clone_into(&mut refused.note);
            }
        }
        changes
    }

    /// The same, where a ward's last good release counts in place of its entry. After a start of the node, the two may differ.
    fn changes_to_running(&mut self, after: &NodeConfig) -> Vec<v1::ConfigChange> {
        let mut changes = self.changes_to(after);
        for ward in &after.wards {
            let of_release = self.setup.host.release_changes(ward);
            if of_release.is_empty() {
                continue;
            }
            let of_entry =
                Vec::from_iter(changes.extract_if(.., |change| is_of_release(change, ward.name())));
            for change in of_release {
                // That of the entry shows the values.
                changes.push(of_entry.iter().find(|it| it.key == change.key).cloned().unwrap_or(change));
            }
        }
        changes
    }

    /// Answers a dry run with the changes, and the wards that would restart.
    fn preview(&mut self, command: u64, after: &NodeConfig, held_back: Vec<String>) -> Result<(), Error> {
        let changes = self.changes_to_running(after);
        self.check_changes(&changes, after)?;
        let host = &self.setup.host;
        let again = changes.iter().filter(|change| change.effect() == ConfigEffect::Restarts);
        let again: Vec<_> = again.map(|change| change.name.as_str()).collect();
        let outdated = host.outdated();
        let runs = |name: &str| {
            host.slot(name).is_some_and(|slot| {
                host.running(slot).is_some() || host.at(slot).is_some_and(|it| it.quarantined)
            })
        };
        let all = host.routes().filter(|(ward, _)| !ward.runs_on_demand()).map(|(ward, _)| ward.name());
        let restarts = all
            .filter(|name| outdated.iter().any(|other| other == name) || (again.contains(name) && runs(name)))
            .map(str::to_owned)
            .collect();
        let answer = v1::ConfigAnswer { id: command, changes, restarts, held_back, ..Default::default() };
        self.send(Up::ConfigAnswer(answer));
        Ok(())
    }

    /// Finds everything that could fail, before anything is changed.
    fn check_changes(&self, changes: &[v1::ConfigChange], after: &NodeConfig) -> Result<(), Error> {
        let (host, node) = (&self.setup.host, self.name());
        let added = named(changes, "ward", ConfigAction::Added);
        if self.setup.supervisor.is_some() && host.slots().len() + added.len() > wire::MOST_WARDS {
            let node = node.to_owned();
            return Err(NodeError::TooManyWards { node, most: wire::MOST_WARDS }.into());
        }
        self.check_order(&after.wards, &named(changes, "ward", ConfigAction::Removed), &after.groups)?;
        let mut new = Vec::new();
        for ward in &after.wards {
            if added.contains(&ward.name()) {
                self.check(ward)?;
                new.push((ward, self.setup.routes.route(ward)?));
            } else {
                check_ward(ward).map_err(NodeError::Misconfigured)?;
            }
        }
        let new = new.iter().map(|(ward, route)| (*ward, route.as_ref()));
        self.setup.routes.check(host.routes().chain(new))?;
        if let Some(change) =
            changes.iter().find(|it| it.noun == "ward" && self.deploys.contains_key(&it.name))
        {
            let busy = format!("ward {} is being deployed: try again when that is done", change.name);
            return Err(NodeError::Unfit(busy).into());
        }
        let changed = named(changes, "ward", ConfigAction::Changed);
        if let Some(ward) = changed.into_iter().find(|ward| host.slot(ward).is_none()) {
            let gone =
                format!("the file changes ward {ward}, which node {node} no longer hosts: restart the node");
            return Err(NodeError::Unfit(gone).into());
        }
        Ok(())
    }

    /// Makes all changes except removals. [`Self::continue_applying`] removes wards and then answers the
    /// command.
    fn apply_changes(
        &mut self,
        command: u64,
        after: NodeConfig,
        held_back: Vec<String>,
        force: bool,
    ) -> Result<(), Error> {
        let changes = self.changes_to_running(&after);
        if let Some(why) = config_diff::refusal(&changes) {
            return Err(NodeError::Unfit(why).into());
        }
        self.check_changes(&changes, &after)?;
        self.describe_groups(&changes, &after);
        let changed = named(&changes, "ward", ConfigAction::Changed);
        let added = named(&changes, "ward", ConfigAction::Added);
        for ward in &after.wards {
            let name = ward.name().to_owned();
            if added.contains(&ward.name()) {
                self.add_ward(ward.clone())?;
            } else if changed.contains(&ward.name())
                && let Some(slot) = self.setup.host.slot(&name)
            {
                let before = self.setup.host.services(slot).to_vec();
                let route = self.setup.routes.route(ward)?;
                let is_outdated = restarts(&changes, &name) && !ward.runs_on_demand();
                self.setup.host.describe(slot, ward.clone(), route, is_outdated);
                self.setup.host.scale(slot);
                self.reroute(slot, &before)?;
                self.announce_ward(slot);
            }
        }

        // A ward with `release_with` takes the links of its service, so that one is first.
        let mut with_new_release =
            Vec::from_iter(after.wards.iter().filter(|it| changes_release(&changes, it.name())));
        with_new_release.sort_by_key(|ward| ward.rules.release_with.is_some());
        for ward in with_new_release {
            let host = &mut self.setup.host;
            let Some(slot) = host.slot(ward.name()) else { continue };
            if host.apply_variables(ward) && !force {
                host.review_releases(slot);
            } else {
                host.adopt_release(slot, force);
            }
        }

        let (host, removed) = (&self.setup.host, named(&changes, "ward", ConfigAction::Removed));
        let in_order =
            host.stop_order(&self.setup.leadership.groups).into_iter().filter_map(|slot| host.name(slot));
        let removing =
            in_order.filter(|name| removed.contains(&&**name)).map(|name| name.to_string()).collect();
        if let Some(file) = &mut self.setup.config {
            file.now = after;
        }
        let answer = v1::ConfigAnswer { id: command, changes, held_back, ..Default::default() };
        self.applying = Some(Applying { answer, removing });
        Ok(())
    }

    fn describe_groups(&mut self, changes: &[v1::ConfigChange], after: &NodeConfig) {
        let gone = named(changes, "group", ConfigAction::Removed);
        let mut others = named(changes, "group", ConfigAction::Changed);
        others.extend(named(changes, "group", ConfigAction::Added));
        if gone.is_empty() && others.is_empty() {
            return;
        }
        let described = after.groups.iter().filter(|group| others.contains(&&*group.name));
        let by = || Some(self.setup.info.name.as_str().into());
        let withdrawn = gone.iter().map(|name| Event::GroupWithdrawn { group: (*name).into(), by: by() });
        let new = described.clone().map(|group| Event::GroupDescribed { group: group.clone(), by: by() });
        let events: Vec<_> = withdrawn.chain(new).collect();
        let groups = &mut self.setup.leadership.groups;
        groups.retain(|group| !gone.contains(&&*group.name) && !others.contains(&&*group.name));
        groups.extend(described.cloned());
        let groups = groups.iter().map(wire::group_spec_message).collect();
        events.into_iter().for_each(|event| self.tell_own_steward(event));
        self.send(Up::GroupsChanged(v1::GroupsChanged { groups }));
    }

    /// Removes the next ward, after the one before is gone. Answers the command when all are gone.
    pub(crate) fn continue_applying(&mut self) {
        let Some(applying) = &mut self.applying else { return };
        while let Some(ward) = applying.removing.front() {
            match self.setup.host.slot(ward) {
                Some(slot) => return self.begin_removal(slot),
                // It is still being removed.
                None if self.setup.host.routes().any(|(other, _)| other.name() == ward) => return,
                None => drop(applying.removing.pop_front()),
            }
        }
        let Some(Applying { mut answer, .. }) = self.applying.take() else { return };
        answer.restarts = self.setup.host.outdated();
        for change in &answer.changes {
            tracing::info!(node = %self.name(), "configuration applied: {}", config_diff::sentence(change));
        }
        for ward in &answer.held_back {
            tracing::warn!(node = %self.name(), "the changes of ward {ward} are not applied: they lead to a rejected release");
        }
        if self.setup.leadership.is_own() {
            self.rolling_restart = answer.restarts.iter().cloned().collect();
        }
        self.send(Up::ConfigAnswer(answer));
    }

    /// Restarts the next ward that still runs with its old configuration, once the one before is running
    /// again. Does so only while the node's own steward is in charge. A supervisor does this by itself.
    pub(crate) fn continue_rolling_restart(&mut self) {
        while let Some(ward) =
            self.rolling_restart.front().filter(|_| self.setup.leadership.is_own()).cloned()
        {
            let host = &self.setup.host;
            match host.slot(&ward).and_then(|slot| host.at(slot)).map(|hosted| hosted.phase) {
                // One that is still starting may never be ready with its old configuration.
                Some(Phase::Running | Phase::Starting | Phase::Quarantined)
                    if host.outdated().contains(&ward) =>
                {
                    let cause = Cause::because("its configuration has changed");
                    let ward = WardId::new(self.name(), ward);
                    return self.tell_own_steward(Event::RestartWard { ward, cause });
                }
                Some(Phase::Running | Phase::Stopped) | None => drop(self.rolling_restart.pop_front()),
                Some(Phase::Quarantined) => {
                    let left = std::mem::take(&mut self.rolling_restart);
                    tracing::warn!(
                        "{ward} is quarantined with its new configuration; not restarted: {left:?}"
                    );
                }
                Some(_) => return,
            }
        }
    }
}
