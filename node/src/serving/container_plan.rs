//! Decides what to do with the containers of a service. Pure.
//!
//! Compose says how many there are, and which are stopped. Only a deploy makes or removes one, and their number stays the same.

use wardkeep_process::containers::{Change, Container, Role, State};

/// How soon a container that runs has to be restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// It may still serve, so it waits until no other is away.
    InTurn,
    /// It serves nobody.
    Now,
}

/// What a pool knows of a container.
pub(super) struct Seen<'a> {
    pub(super) container: &'a Container,
    pub(super) is_ready: bool,
    /// A change of it has been decided, and is not done yet.
    pub(super) is_changing: bool,
    /// It has been restarted, and may yet become ready.
    pub(super) is_coming_back: bool,
    /// The pause after its last restart is over.
    pub(super) is_due: bool,
    pub(super) restart: Option<Urgency>,
}

/// The next change, and the ID of its container. `image` is the one that a deploy rolls out.
pub(super) fn next<'a>(all: &[Seen<'a>], image: Option<&str>) -> Option<(&'a str, Change)> {
    let free = || all.iter().filter(|it| !it.is_changing);
    let change = |it: &Seen<'a>, change| Some((it.container.id.as_str(), change));
    for new in free() {
        let Role::Successor(id) = &new.container.role else { continue };
        let Some(old) = free().find(|it| it.container.id == *id) else { continue };
        let is_wanted = [old, new].iter().all(|it| it.container.state.is_wanted());
        if !is_wanted || image != Some(&new.container.image) {
            return change(new, Change::Remove);
        }
        if new.is_ready {
            return change(old, Change::Remove);
        }
    }
    let due = || free().filter(|it| it.is_due && it.container.role == Role::Member);
    if let Some(it) = due().find(|it| it.container.state == State::Crashed) {
        return change(it, Change::Start);
    }
    let to_restart = |urgency| due().find(|it| it.restart == Some(urgency) && it.container.state.is_wanted());
    if let Some(it) = to_restart(Urgency::Now) {
        return change(it, Change::Restart);
    }
    if all.iter().any(|it| it.is_changing || it.container.role != Role::Member) {
        return None;
    }
    let outdated =
        all.iter().filter(|it| it.container.state.is_wanted() && Some(&*it.container.image) != image);
    // Those that do not serve go first.
    if let Some((old, image)) = outdated.min_by_key(|it| it.is_ready).zip(image) {
        return change(old, Change::Replace(image.to_owned()));
    }
    let is_any_away = all.iter().any(|it| it.is_coming_back);
    change(to_restart(Urgency::InTurn).filter(|_| !is_any_away)?, Change::Restart)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each container is its ID, its image, and words for how it is.
    fn plan(containers: &[&str], image: Option<&str>) -> String {
        let container = |text: &&str| {
            let words = Vec::from_iter(text.split(' '));
            let states =
                [("stopped", State::Stopped), ("crashed", State::Crashed), ("restarting", State::Restarting)];
            let state = states.into_iter().find(|(word, _)| words.contains(word)).map(|(_, state)| state);
            let old = words.iter().find_map(|word| word.strip_prefix("for-"));
            Container {
                id: words[0].to_owned(),
                image: words[1].to_owned(),
                state: state.unwrap_or_default(),
                role: old.map_or(Role::Member, |id| Role::Successor(id.to_owned())),
                ..Container::default()
            }
        };
        let made = Vec::from_iter(containers.iter().map(container));
        let seen = made.iter().zip(containers).map(|(container, text)| Seen {
            container,
            is_ready: container.state == State::Running && !text.contains("starting"),
            is_changing: text.contains("changing"),
            is_coming_back: text.contains("starting"),
            is_due: !text.contains("pausing"),
            restart: [("unwell", Urgency::InTurn), ("frozen", Urgency::Now)]
                .into_iter()
                .find_map(|(word, urgency)| text.contains(word).then_some(urgency)),
        });
        next(&Vec::from_iter(seen), image).map_or_default(|(id, change)| format!("{change:?} {id}"))
    }

    #[test]
    fn what_compose_or_the_engine_has_decided_stays() {
        assert_eq!(plan(&["a v1 stopped unwell", "b v1 restarting", "c v2"], None), "");
        assert_eq!(plan(&["a v1 stopped", "b v2"], Some("v2")), "");
        assert_eq!(plan(&["a v1 crashed"], None), "Start a");
        assert_eq!(plan(&["a v1 crashed pausing"], None), "");
    }

    #[test]
    fn containers_that_may_still_serve_are_restarted_one_at_a_time() {
        assert_eq!(plan(&["a v1 unwell", "b v1 unwell"], None), "Restart a");
        assert_eq!(plan(&["a v1 changing", "b v1 unwell"], None), "");
        assert_eq!(plan(&["a v1 starting", "b v1 unwell"], None), "");
        assert_eq!(plan(&["a v1 starting", "b v1 frozen"], None), "Restart b");
    }

    #[test]
    fn a_container_is_removed_only_for_one_that_is_ready() {
        assert_eq!(plan(&["a v1", "b v1 restarting"], Some("v2")), "Replace(\"v2\") b");
        assert_eq!(plan(&["a v1", "b v1", "c v2 for-a starting"], Some("v2")), "");
        assert_eq!(plan(&["a v1", "b v1", "c v2 for-a"], Some("v2")), "Remove a");
        // The deploy goes back, or somebody stops the service.
        assert_eq!(plan(&["a v1", "c v2 for-a"], Some("v1")), "Remove c");
        assert_eq!(plan(&["a v1 stopped", "c v2 for-a"], Some("v2")), "Remove c");
        assert_eq!(plan(&["a v1 stopped changing", "c v2 for-a"], Some("v1")), "");
    }
}
