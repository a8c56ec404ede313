//! Tells the settings of the compose file from the defaults of an image, and names those that may be either. Pure.

use bollard::models::ImageConfig;

use super::container::Known;

/// A label of a container whose compose file is known to set no user.
pub(super) const USER_OF_IMAGE: &str = "wardkeep.deploy.user-of-image";

/// Those of the image that a container has, and of the one that the next container gets.
pub(super) struct Defaults {
    pub(super) old: ImageConfig,
    pub(super) new: ImageConfig,
}

/// Splits the variables of a container into those of the compose file, and the rest. The engine puts the image's last, in their order.
pub(super) fn split_variables<'a>(container: &'a Known, image: &ImageConfig) -> (&'a [String], &'a [String]) {
    let all = container.config().and_then(|it| it.env.as_deref()).unwrap_or_default();
    let mut of_image = image.env.iter().flatten().rev();
    let inherited = all.iter().rev().take_while(|variable| of_image.any(|it| it == *variable)).count();
    all.split_at(all.len() - inherited)
}

/// The user that the compose file sets, or may set.
pub(super) fn possible_user(container: &Known) -> Option<&str> {
    let user = container.config()?.user.as_deref()?;
    (!user.is_empty() && container.label(USER_OF_IMAGE).is_none()).then_some(user)
}

fn is_root(user: Option<&str>) -> bool {
    matches!(user.and_then(|it| it.split(':').next()), None | Some("" | "0" | "root"))
}

/// The user of the next container. `None` leaves that to its image, which never makes it root by a guess.
pub(super) fn user<'a>(container: &'a Known, defaults: &Defaults) -> Option<&'a str> {
    let user = possible_user(container);
    let would_gain = is_root(defaults.new.user.as_deref()) && !is_root(user);
    user.filter(|_| user != defaults.old.user.as_deref() || would_gain)
}

/// Names what the new image changes although the compose file may set it. Values are left out, because they may be secret.
pub(super) fn notes(container: &Known, defaults: &Defaults) -> Vec<String> {
    let Defaults { old, new } = defaults;
    let config = container.inspected.config.clone().unwrap_or_default();
    let kept_user = user(container, defaults);
    let test = |check: &Option<bollard::models::HealthConfig>| check.as_ref().and_then(|it| it.test.clone());
    let settings = [
        ("user", possible_user(container).is_some() && kept_user.is_none() && old.user != new.user),
        ("command", is_in_doubt(&config.cmd, &old.cmd, &new.cmd)),
        ("entrypoint", is_in_doubt(&config.entrypoint, &old.entrypoint, &new.entrypoint)),
        ("working_dir", is_in_doubt(&config.working_dir, &old.working_dir, &new.working_dir)),
        ("stop_signal", is_in_doubt(&config.stop_signal, &old.stop_signal, &new.stop_signal)),
        (
            "healthcheck",
            is_in_doubt(&test(&config.healthcheck), &test(&old.healthcheck), &test(&new.healthcheck)),
        ),
    ];
    let mut names =
        Vec::from_iter(settings.into_iter().filter_map(|(name, is_in_doubt)| is_in_doubt.then_some(name)));

    // No compose file repeats the PATH of its image, so what follows that is the image's.
    let unsure = split_variables(container, old).1.iter().take_while(|it| !it.starts_with("PATH="));
    let changed = unsure.filter(|variable| !new.env.iter().flatten().any(|it| it == *variable));
    names.extend(changed.filter_map(|variable| variable.split('=').next()));

    let mut notes = Vec::new();
    if !names.is_empty() {
        notes.push(format!(
            "Taken from the new image: {:.400}. If the compose file sets any of that, use `docker compose up -d --force-recreate`.",
            names.join(", ")
        ));
    }
    if let Some(user) = kept_user.filter(|user| old.user.as_deref() == Some(user)) {
        notes.push(format!(
            "The new image runs as root. Its containers keep the user {user}, which the compose file may set."
        ));
    }
    notes
}

fn is_in_doubt<T: PartialEq + Default>(value: &Option<T>, old: &Option<T>, new: &Option<T>) -> bool {
    value.as_ref().is_some_and(|it| *it != T::default()) && value == old && old != new
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn defaults(old: Value, new: Value) -> Defaults {
        Defaults { old: from_value(old).unwrap(), new: from_value(new).unwrap() }
    }

    #[test]
    fn a_variable_of_the_file_is_kept_or_named_if_the_old_image_has_it_too() {
        let container = Known::of(json!({ "Config": { "Env": ["DIR=/v1", "PATH=/bin", "VERSION=1"] } }));
        let usual = defaults(json!({ "Env": ["PATH=/bin", "DIR=/v1", "VERSION=1"] }), json!({}));
        assert_eq!(split_variables(&container, &usual.old).0, ["DIR=/v1"]);
        assert_eq!(notes(&container, &usual), [""; 0]);
        let same_order = defaults(json!({ "Env": ["DIR=/v1", "PATH=/bin", "VERSION=1"] }), json!({}));
        assert!(notes(&container, &same_order)[0].starts_with("Taken from the new image: DIR. "));
    }

    #[test]
    fn a_container_becomes_root_only_if_its_user_is_known_to_be_that_of_its_image() {
        let container = Known::of(json!({ "Config": { "User": "1000" } }));
        let to = |user| defaults(json!({ "User": "1000" }), json!({ "User": user }));
        for root in ["", "0:0", "root"] {
            assert_eq!(user(&container, &to(root)), Some("1000"));
            assert!(notes(&container, &to(root))[0].contains("keep the user 1000"));
        }
        assert!(notes(&container, &to("app"))[0].starts_with("Taken from the new image: user."));
        let deployed =
            Known::of(json!({ "Config": { "User": "1000", "Labels": { USER_OF_IMAGE: "true" } } }));
        assert_eq!(user(&deployed, &to("")), None);
    }
}
