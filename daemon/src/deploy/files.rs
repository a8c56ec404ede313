//! Whether the files of a new release have reached all nodes of its deploy. wardkeep copies none.

use std::collections::BTreeSet;

use wardkeep_proto::v1::{Deploy, DeployTarget, ReleaseMarks};
use wardkeep_report::format::{list, quoted};
use wardkeep_server::deploys::releases::is_same;

/// What a node runs, and what its files have.
pub(super) fn marks(target: &DeployTarget) -> Option<(&ReleaseMarks, &ReleaseMarks)> {
    let trial = target.trial.as_ref()?;
    trial.old_release.as_ref().zip(trial.new_release.as_ref())
}

/// Whether it is another program, and not only another command or variable.
fn has_other_files(old: &ReleaseMarks, new: &ReleaseMarks) -> bool {
    old.links != new.links || old.content != new.content
}

/// Whether a node takes part in the change that leads another one from `old` to `new`. Builds for unlike machines differ, so
/// mostly it is enough that something of the same kind changes.
fn follows(
    (own_old, own): (&ReleaseMarks, &ReleaseMarks),
    (old, new): (&ReleaseMarks, &ReleaseMarks),
) -> bool {
    if old.links != new.links && (own_old.links == old.links || own.links == new.links) {
        return own.links == new.links;
    }
    if has_other_files(old, new) {
        let has_it_already =
            new.links.iter().any(|link| !old.links.contains(link) && own.links.contains(link))
                || old.content != new.content && own.content == new.content
                || old.name != new.name && own.name == new.name;
        return has_other_files(own_old, own) || has_it_already;
    }
    !is_same(own_old, own) || own.settings == new.settings
}

/// Whether a link that the change has moved still leads to the old release.
fn has_old_link(own: &ReleaseMarks, (old, new): (&ReleaseMarks, &ReleaseMarks)) -> bool {
    own.links.iter().any(|link| old.links.contains(link) && !new.links.contains(link))
}

/// Fails if the files have changed on some nodes, while others neither have that change nor run the new release already.
pub(super) fn check_all_have_them(deploy: &Deploy) -> Result<(), String> {
    let changed = deploy.targets.iter().filter(|it| !it.unchanged).filter_map(|it| Some((it, marks(it)?)));
    let Some((first, change)) = changed.min_by_key(|(_, (old, new))| !has_other_files(old, new)) else {
        return Ok(());
    };
    let of_service = deploy.targets.iter().filter(|it| marks(it).is_some_and(|own| !follows(own, change)));
    let is_elsewhere = |follower: &&DeployTarget| deploy.targets.iter().all(|it| it.node != follower.node);
    let followers = deploy.followers.iter().filter(is_elsewhere);
    let of_followers = followers.filter(|it| marks(it).is_some_and(|(_, own)| has_old_link(own, change)));
    let behind = BTreeSet::from_iter(of_service.chain(of_followers).map(|it| it.node.as_str()));
    if behind.is_empty() {
        return Ok(());
    }

    let others = &BTreeSet::from_iter(super::parts(deploy).map(|it| it.node.as_str())) - &behind;
    let names = |nodes: &BTreeSet<&str>| list(nodes.iter().copied(), 5);
    let flags = String::from_iter(others.iter().map(|node| format!(" --node {}", quoted(node))));
    Err(format!(
        "the new files are on {}, but not on {}; copy them there, or go on without: wardkeep deploy {}{flags}",
        names(&others),
        names(&behind),
        quoted(&first.ward),
    ))
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::Trial;

    use super::*;

    /// The release to which its link leads, and the hash of its program.
    type Files = (u64, u64);

    fn check(nodes: &[(&str, Files, Files)]) -> Result<(), String> {
        let marks = |(link, content): Files| {
            Some(ReleaseMarks {
                links: vec![format!("current -> {link}")],
                content,
                settings: link,
                ..Default::default()
            })
        };
        let target = |&(node, old, new): &(&str, Files, Files)| DeployTarget {
            node: node.to_owned(),
            ward: "web".to_owned(),
            unchanged: old == new,
            trial: Some(Trial { old_release: marks(old), new_release: marks(new), ..Default::default() }),
            ..Default::default()
        };
        check_all_have_them(&Deploy { targets: nodes.iter().map(target).collect(), ..Default::default() })
    }

    #[test]
    fn a_node_with_the_old_files_stops_the_deploy() {
        let why = "the new files are on a, but not on b; copy them there, or go on without: wardkeep deploy web --node a";
        for new in [(2, 10), (2, 20), (1, 20)] {
            assert_eq!(check(&[("a", (1, 10), new), ("b", (1, 10), (1, 10))]), Err(why.to_owned()));
            assert_eq!(check(&[("a", (1, 10), new), ("b", (1, 11), (1, 11))]), Err(why.to_owned()));
        }
    }

    #[test]
    fn links_that_have_agreed_must_go_on_to_the_same_release() {
        assert!(check(&[("a", (1, 10), (3, 30)), ("b", (1, 10), (2, 20))]).is_err());
        assert_eq!(check(&[("a", (1, 10), (2, 20)), ("b", (101, 11), (102, 21))]), Ok(()));
    }

    #[test]
    fn a_new_setting_does_not_stand_for_a_new_program() {
        let marks = |content, settings| ReleaseMarks { content, settings, ..Default::default() };
        let (old, setting, both) = (marks(1, 1), marks(1, 2), marks(2, 2));
        assert!(!follows((&old, &setting), (&old, &both)));
        assert!(!follows((&old, &old), (&old, &setting)));
        assert!(follows((&setting, &setting), (&old, &setting)));
    }

    #[test]
    fn unlike_machines_may_have_different_builds() {
        assert_eq!(check(&[("a", (1, 10), (2, 20)), ("b", (1, 11), (2, 21))]), Ok(()));
        assert_eq!(check(&[("a", (1, 10), (1, 20)), ("b", (1, 11), (1, 21))]), Ok(()));
    }

    #[test]
    fn a_node_may_run_the_new_release_already() {
        assert_eq!(check(&[("a", (1, 10), (2, 20)), ("b", (2, 21), (2, 21))]), Ok(()));
        assert_eq!(check(&[("a", (1, 10), (1, 20)), ("b", (1, 20), (1, 20))]), Ok(()));
    }

    #[test]
    fn files_that_have_changed_nowhere_may_be_deployed() {
        assert_eq!(check(&[("a", (1, 10), (1, 10)), ("b", (1, 11), (1, 11))]), Ok(()));
    }
}
