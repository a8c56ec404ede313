//! Finds the image of a deploy, and says what `docker compose up -d` would do differently.

use std::collections::BTreeSet;

use wardkeep_node::containers::DeployPlan;

use super::{
    Compose,
    container::Known,
    defaults::{self, Defaults},
    is_absent,
    labels::depends_on,
    project::Project,
    settings,
};
use crate::engine::describe;

/// The name becomes a part of a URL.
fn is_image_name(name: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-/:@".contains(it);
    name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(is_allowed)
        && !name.contains("..")
}

impl Compose {
    /// `old` is a container that runs.
    pub(super) async fn plan_deploy(&self, old: &Known, name: Option<String>) -> Result<DeployPlan, String> {
        let name = name.unwrap_or_else(|| old.tag().to_owned());
        if !is_image_name(&name) {
            return Err(format!("{name:.80?} is not the name of an image; write one such as shop:1.4"));
        }
        let explain =
            |error, if_absent: &str| if is_absent(&error) { if_absent.to_owned() } else { describe(&error) };
        let new = self.image(&name).await;
        let new =
            new.map_err(|error| explain(error, &format!("there is no image {name}; build or pull it")))?;
        let is_gone = "the image of its containers was removed before wardkeep could tag it; use `docker compose up -d` this time";
        let defaults = Defaults {
            old: self.defaults_of(old.image()).await.map_err(|error| explain(error, is_gone))?,
            new: new.config.unwrap_or_default(),
        };

        let image = new.id.unwrap_or_default();
        let mut project = self.project.lock();
        project.deployed.insert(old.service().unwrap_or_default().to_owned(), (image.clone(), name.clone()));
        let mut notes = project.deploy_notes(old, &name, &image);
        notes.extend(defaults::notes(old, &defaults));
        Ok(DeployPlan { name, image, notes })
    }
}

impl Project {
    /// For a deploy of the image with this name and ID.
    pub(super) fn deploy_notes(&self, old: &Known, name: &str, image: &str) -> Vec<String> {
        let service = old.service().unwrap_or_default();
        let own = Vec::from_iter(
            self.containers_of(service).filter(|it| !it.is_candidate() && it.state().is_wanted()),
        );
        if own.iter().all(|it| it.image() == image) {
            return vec![format!(
                "Its containers already run {name}. If the compose file names another image now, pass that with --image."
            )];
        }
        let others = |is_meant: &dyn Fn(&str, &Known) -> bool| {
            let meant = self.replicas().filter(|(other, it)| *other != service && is_meant(other, it));
            let names = Vec::from_iter(BTreeSet::from_iter(meant.map(|(other, _)| other)));
            (!names.is_empty()).then(|| names.join(" "))
        };

        let mut notes = Vec::new();
        if name != old.tag() {
            notes.push(format!("Unless the compose file names {name}, the next `docker compose up -d` goes back to its image."));
        }
        let has_command =
            self.description(service).is_some_and(|it| it.keys.labels.contains_key("release_command"));
        let shares_image = |it: &Known| {
            it.image() != image
                && (it.image() == old.image() || repository(it.tag()) == repository(old.tag()))
        };
        let mut tasks = BTreeSet::from_iter(depends_on(old).filter(|it| it.is_task).map(|it| it.service));
        // Compose 1 does not say what a service depends on.
        let finished = self.replicas().filter(|(_, it)| it.has_finished() && shares_image(it));
        tasks.extend(finished.map(|(other, _)| other).filter(|other| *other != service));
        let has_run = |task: &str| self.containers_of(task).any(|it| it.image() == image);
        let names = Vec::from_iter(tasks.iter().copied().filter(|task| !has_run(task))).join(" ");
        if !has_command && !names.is_empty() {
            notes.push(format!("Not run by this deploy: {names}. For a migration, give {service} the label wardkeep.release_command."));
        }
        // With `build` and no `image`, each service has an image of its own.
        let has_new_image =
            |it: &Known| matches!(self.tagged.get(it.tag()), Some(Some(tagged)) if tagged != it.image());
        let is_released_too = |other: &str| {
            self.description(other)
                .is_some_and(|it| it.keys.labels.get("release_with").is_some_and(|it| it == service))
        };
        let is_left = |other: &str, it: &Known| {
            !tasks.contains(other) && !is_released_too(other) && (shares_image(it) || has_new_image(it))
        };
        if let Some(names) = others(&is_left) {
            notes.push(format!(
                "Left on the old image: {names}. Afterwards, run `docker compose up -d --no-deps {names}`. \
                 To deploy a worker with {service}, give it the label wardkeep.release_with={service}."
            ));
        }
        let follows = |it: &Known| {
            it.state().is_alive() && depends_on(it).any(|it| it.restarts && it.service == service)
        };
        if let Some(names) = others(&|other, it| self.description(other).is_none() && follows(it)) {
            notes.push(format!(
                "Not restarted with it: {names}. Afterwards, run `docker compose restart {names}`."
            ));
        }
        if own.len() == 1 && settings::has_own_mac(old, self.own()).is_none() {
            notes.push(
                "The new container gets another MAC address, even if the compose file sets one.".to_owned(),
            );
        }
        notes
    }
}

/// The name of an image without its version.
fn repository(name: &str) -> &str {
    let is_version = |(repository, version): &(&str, &str)| !version.contains('/') && *repository != "sha256";
    name.rsplit_once(':').filter(is_version).map_or(name, |(repository, _)| repository)
}
