//! What there is to say about the releases that copies run, and which wards get no calls because of theirs.

use std::collections::{BTreeMap, BTreeSet};

use chrono::TimeDelta;
use wardkeep_proto::{
    date,
    v1::{
        Deploy, DeployOutcome, Fleet, ReleaseMarks, ReleaseStanding as Standing, ReleaseState,
        ServiceReleases, Verdict, Ward, WardRelease, WardReleases,
    },
};
use wardkeep_server::deploys::{
    Subject, is_undo,
    releases::{has_content, is_withheld, own_links},
};

use crate::{
    containers, deploys,
    format::{count, list, now, quoted, short_duration, some},
    names::{name_of, path, short_name},
    services::{self, Service},
};

/// Trouble that begins so soon after a deploy may be its fault.
const SUSPECTED_FOR: TimeDelta = TimeDelta::minutes(15);

/// Most nodes that a sentence names.
const MAX_NAMED: usize = 5;

const KEEPS_LAST_GOOD: &str = "runs its last good release, not the one in its files";

/// A sentence about the releases of a service.
pub(crate) struct Remark {
    pub(crate) kind: &'static str,
    pub(crate) is_problem: bool,
    pub(crate) text: String,
}

pub fn of_ward(ward: &Ward) -> Option<&WardReleases> {
    ward.copies.as_ref()?.releases.as_deref()
}

/// The service that a ward is released with.
pub fn released_with(ward: &Ward) -> Option<&str> {
    some(&ward.spec.as_ref()?.release_with)
}

/// The wards that are released with a service.
pub fn followers<'a>(fleet: &'a Fleet, service: &'a str) -> impl Iterator<Item = &'a Ward> {
    fleet.wards.iter().filter(move |ward| released_with(ward) == Some(service))
}

/// The releases of a ward's ready copies. Empty if its service has had no deploy.
pub fn running(ward: &Ward) -> impl Iterator<Item = &WardRelease> {
    of_ward(ward).into_iter().flat_map(|own| &own.running).filter(|it| it.standing() != Standing::Unspecified)
}

pub fn is_reachable(fleet: &Fleet, node: &str) -> bool {
    fleet.nodes.iter().any(|it| name_of(it) == node && it.attending && it.verdict() != Verdict::Unreachable)
}

/// The wards that get no calls: all their copies are withheld, and another node can serve.
pub fn withheld(fleet: &Fleet) -> Vec<&Ward> {
    let is_all_withheld = |ward: &&Ward| running(ward).next().is_some() && running(ward).all(is_withheld);
    let mut withheld = Vec::from_iter(fleet.wards.iter().filter(is_all_withheld));
    if withheld.is_empty() {
        return withheld;
    }
    let open =
        fleet.nodes.iter().filter(|it| it.attending && !it.draining && it.verdict() == Verdict::Healthy);
    let open: BTreeSet<_> = open.map(name_of).collect();
    let can_serve = |ward: &&Ward| {
        open.contains(&*ward.node)
            && ward.copies.as_ref().is_some_and(|it| it.ready > 0)
            && !is_all_withheld(ward)
    };
    let served: BTreeSet<_> = fleet.wards.iter().filter(can_serve).map(short_name).collect();
    withheld.retain(|ward| served.contains(short_name(ward)));
    withheld
}

/// "2", or "2 (v1.4)".
fn numbered(number: u32, name: &str) -> String {
    if name.is_empty() { number.to_string() } else { format!("{number} ({name})") }
}

/// "release 2 (v1.4)", or "an unknown release".
fn phrase(release: &WardRelease) -> String {
    let name = some(&release.name).map_or_default(|name| format!(" ({name})"));
    match (release.number, release.standing()) {
        (0, Standing::Adopted) => format!("an untried release{name}"),
        (0, Standing::Rejected) => "the files of the deploy that was stopped".to_owned(),
        (0, Standing::Unasked) => "files that have changed since its last good release".to_owned(),
        (0, _) => format!("an unknown release{name}"),
        (number, Standing::Adopted) if release.forced => format!("the rejected release {number}{name}"),
        (number, _) => format!("release {number}{name}"),
    }
}

/// One word for a release that is not simply the current one.
pub(crate) fn standing(release: &WardRelease) -> Option<&'static str> {
    match release.standing() {
        Standing::Unspecified | Standing::Current | Standing::Other => None,
        Standing::Unknown => Some("unknown"),
        Standing::Adopted if release.forced => Some("forced"),
        Standing::Adopted => Some("untried"),
        Standing::Rolling | Standing::Early => Some("on trial"),
        Standing::Unasked => Some("not passed"),
        Standing::Rejected => Some("rejected"),
    }
}

/// "2 (v1.4) rejected", or "unknown".
fn label(release: &WardRelease) -> String {
    let number =
        if release.number > 0 { numbered(release.number, &release.name) } else { release.name.clone() };
    format!("{number} {}", standing(release).unwrap_or_default()).trim().to_owned()
}

/// What a ward runs, for a table. Empty if its service has had no deploy.
pub fn cell(ward: &Ward) -> String {
    Vec::from_iter(running(ward).map(label)).join(", ")
}

/// The same with the number of copies, and with what is in its files if that is something else.
pub fn details(ward: &Ward) -> String {
    let is_mixed = running(ward).count() > 1;
    let with_copies = |it: &WardRelease| {
        if is_mixed { format!("{} in {}", label(it), count(it.copies, "copy")) } else { label(it) }
    };
    let mut text = Vec::from_iter(running(ward).map(with_copies)).join(", ");
    if let Some(other) =
        in_files(ward).filter(|it| !text.is_empty() && running(ward).all(|runs| runs.marks != it.marks))
    {
        text += &format!(
            "; {} {}",
            if containers::of(ward).is_some() { "its tag names" } else { "its files have" },
            if other.number > 0 { label(other) } else { "another".to_owned() }
        );
    }
    text
}

fn in_files(ward: &Ward) -> Option<&WardRelease> {
    of_ward(ward)?.in_files.as_ref()
}

fn rejected_in_files(ward: &Ward) -> Option<&WardRelease> {
    in_files(ward).filter(|it| it.standing() == Standing::Rejected)
}

/// For the history: "releases of thumbs: 3 (current -> v3) is current; 2 is rejected".
pub fn summary(service: &ServiceReleases) -> String {
    let name = |number: u32| {
        let release = service.releases.iter().find(|it| it.number == number);
        let link = release.and_then(|it| own_links(service, it.marks.first()?).first().copied());
        let name = release.and_then(|it| some(&it.name)).or(link.map(String::as_str));
        numbered(number, name.unwrap_or_default())
    };
    let mut text = format!("releases of {}: {} is current", service.ward, name(service.current));
    if service.on_trial > 0 {
        text += &format!("; {} is on trial", name(service.on_trial));
    }
    let rejected = service.releases.iter().rev().filter(|it| it.state() == ReleaseState::Rejected);
    if let Some(rejected) = some(&list(rejected.map(|it| name(it.number)), 3)) {
        text += &format!("; rejected: {rejected}");
    }
    text
}

/// Why a restart has to be forced, if it has to.
pub fn restart_refusal(ward: &Ward) -> Option<String> {
    let rejected = rejected_in_files(ward)?;
    let is_lost = of_ward(ward)?.kept_is_lost;
    (is_lost && running(ward).any(|it| !is_withheld(it))).then(|| {
        let (path, release) = (path(ward), phrase(rejected));
        format!("a restart of {path} would start {release}, which was rejected, because its last good release is gone; put good files there, or add --force")
    })
}

/// What a restart has done with the release. `None` if it is the current one, and nothing was held back.
pub fn after_restart(before: &Ward, after: &Ward) -> Option<String> {
    // A container keeps its image.
    if containers::of(after).is_some() {
        return None;
    }
    if let Some(rejected) = rejected_in_files(after) {
        let is_kept =
            of_ward(after)?.kept.as_ref().is_some_and(|it| !is_withheld(it)) && !of_ward(after)?.kept_is_lost;
        return Some(if is_kept {
            format!(
                "it keeps its last good release, because its files have {}, which was rejected (--force starts that)",
                phrase(rejected)
            )
        } else {
            format!("it runs {}, which was rejected", phrase(rejected))
        });
    }
    let now = in_files(after)?;
    let was_overwritten = before.copies.as_ref()?.release.as_ref().is_some_and(|it| it.overwritten);
    if was_overwritten
        && of_ward(before)?.kept.as_ref().is_some_and(|it| it.marks == now.marks)
        && !of_ward(before)?.kept_is_lost
    {
        return Some(
            "its files had a release that was stopped; unless you have fixed them, that release serves now"
                .to_owned(),
        );
    }
    (now.standing() == Standing::Adopted).then(|| format!("it runs {}", phrase(now)))
}

fn nodes<'a>(wards: impl IntoIterator<Item = &'a Ward>) -> String {
    list(wards.into_iter().map(|ward| &ward.node), MAX_NAMED)
}

/// What is worth saying about the wards of one name. Their nodes are connected.
pub(crate) fn remarks(name: &str, wards: &[&Ward], fleet: &Fleet) -> Vec<Remark> {
    let service = wards.iter().find_map(|it| released_with(it)).unwrap_or(name);
    let deploy = deploys::in_progress(fleet, service);
    let is_deployed = |ward: &Ward| {
        deploy.is_some_and(|it| it.targets.iter().chain(&it.followers).any(|it| it.node == ward.node))
    };
    let mut by_release = BTreeMap::<_, Vec<&Ward>>::new();
    for ward in wards {
        for release in running(ward) {
            let is_wrong = is_withheld(release) || release.standing() == Standing::Unasked;
            // Its links say better whether it has the release of its service.
            let follows_by_link = name != service && !ward.links.is_empty();
            if is_wrong || !is_deployed(ward) && !follows_by_link {
                let listed = by_release.entry((release.standing(), phrase(release))).or_default();
                listed.push(ward);
                listed.dedup_by_key(|it| it.node.clone());
            }
        }
    }
    let mut remarks = Vec::new();
    for ((standing, release), wards) in &by_release {
        remarks.extend(about_copies(name, *standing, release, wards, fleet));
    }
    remarks.extend(about_lookalikes(name, wards, fleet));
    if deploy.is_none() {
        remarks.extend(about_files(name, service, wards));
    }
    remarks
}

fn about_copies(
    name: &str,
    standing: Standing,
    release: &str,
    wards: &[&Ward],
    fleet: &Fleet,
) -> Option<Remark> {
    let service = fleet.releases.iter().find(|it| it.ward == name)?;
    let current = service.releases.iter().find(|it| it.number == service.current)?;
    let current = format!("release {}", numbered(current.number, &current.name));
    let runs = format!("{name} on {} runs {release}", nodes(wards.iter().copied()));
    let restart = format!("wardkeep ward restart {}", quoted(&path(wards.first()?)));
    let without_calls = withheld(fleet);
    let is_spared = |ward: &&Ward| without_calls.contains(ward) || running(ward).any(|it| !is_withheld(it));
    let calls = if !wards.iter().any(|it| services::serves(it)) {
        "it may handle real tasks"
    } else if wards.iter().all(is_spared) {
        "it gets no calls while others can serve"
    } else {
        "it answers calls, because nothing else can"
    };
    let (kind, rest) = match standing {
        Standing::Unspecified | Standing::Current | Standing::Rolling => return None,
        Standing::Rejected if containers::of(wards[0]).is_some() => {
            let retag = containers::retag(wards[0]).unwrap_or_else(|| "build a good image".to_owned());
            (
                "release_rejected",
                format!("which was rejected; to go back: {retag}, then: docker compose up -d"),
            )
        }
        Standing::Rejected => {
            let remedy = format!("put {current} in its files, then: {restart}");
            ("release_rejected", format!("which was rejected; {calls}; {remedy}"))
        }
        Standing::Unasked => {
            let remedy = format!("put {current} in its files, or accept what is there, then: {restart}");
            ("release_not_passed", format!("which no deploy has passed; {remedy}"))
        }
        Standing::Early => ("release_on_trial", format!("which is still on trial; {calls}")),
        Standing::Adopted => ("release_adopted", format!("as an operator has asked, and not {current}")),
        Standing::Other | Standing::Unknown => ("release_differs", format!("and not {current}")),
    };
    let is_problem = matches!(standing, Standing::Rejected | Standing::Unasked);
    Some(Remark { kind, is_problem, text: format!("{runs}, {rest}") })
}

/// Newcomers whose links lead to the current release, and whose files are not those that have passed.
fn about_lookalikes(name: &str, wards: &[&Ward], fleet: &Fleet) -> Option<Remark> {
    let service = fleet.releases.iter().find(|it| it.ward == name)?;
    let current = service.releases.iter().find(|it| it.number == service.current)?;
    let is_other = |marks: &ReleaseMarks| {
        !has_content(current, marks) && (marks.name.is_empty() || marks.name != current.name)
    };
    let is_lookalike =
        |it: &WardRelease| it.standing() == Standing::Current && it.marks.as_ref().is_some_and(is_other);
    let nodes = nodes(wards.iter().copied().filter(|ward| running(ward).any(is_lookalike)));
    let text = format!(
        "{name} on {} runs release {} by its links, but with other files than were deployed",
        some(&nodes)?,
        current.number
    );
    Some(Remark { kind: "release_files_differ", is_problem: false, text })
}

/// How the last good release of each ward stands to its files.
fn about_files(name: &str, service: &str, wards: &[&Ward]) -> Vec<Remark> {
    let deploy = format!("wardkeep deploy {}", quoted(service));
    let mut by_text = BTreeMap::<_, Vec<&Ward>>::new();
    let mut not_stored = None;
    for ward in wards {
        let Some(kept) = ward.copies.as_ref().and_then(|it| it.release.as_ref()) else { continue };
        if let Some(why) = some(&kept.not_stored) {
            not_stored.get_or_insert_with(|| {
                format!("node {} forgets the releases of {name} when it restarts: {why}", ward.node)
            });
        }
        // Its copies have a line of their own.
        if running(ward).any(|it| matches!(it.standing(), Standing::Rejected | Standing::Unasked)) {
            continue;
        }
        let (is_lost, rejected) = (of_ward(ward).is_some_and(|it| it.kept_is_lost), rejected_in_files(ward));
        let mut say = |kind, rest: String| by_text.entry((kind, rest)).or_default().push(*ward);
        if containers::of(ward).is_some() {
            let Some((what, command)) = containers::other_image(ward) else { continue };
            say("release", format!("keeps its image, but {what}: {command}"));
        } else if kept.overwritten || is_lost && rejected.is_some() {
            let (what, command) = if running(ward).next().is_some() {
                (
                    "the old release exists only in copies that still run, and each new copy has the one that did not pass",
                    deploy.clone(),
                )
            } else {
                ("no copy runs", format!("wardkeep ward restart {}", quoted(service)))
            };
            let rest = format!("has files that were overwritten or removed: {what}");
            say("release_overwritten", format!("{rest}; put good files there, then: {command}"));
        } else if !kept.changed_variables.is_empty() {
            let names = list(&kept.changed_variables, MAX_NAMED);
            let what = format!("runs with other values than its files have for {names}");
            say("variables", format!("{what}; to use those: wardkeep config apply"));
        } else if name != service {
            // The line about its service says the rest.
        } else if let Some(rejected) = rejected {
            let what = format!("{KEEPS_LAST_GOOD}: {} was rejected", phrase(rejected));
            say("release", format!("{what}; put the old files back, or deploy better ones"));
        } else if is_lost {
            let what = "has files that have changed, and each new copy would run them";
            say("release", format!("{what}; to try them first: {deploy}"));
        } else if kept.differs {
            say("release", format!("{KEEPS_LAST_GOOD}; to try that: {deploy}"));
        }
    }
    let remark = |((kind, rest), wards): ((&'static str, String), Vec<&Ward>)| Remark {
        kind,
        is_problem: kind == "release_overwritten",
        text: format!("{name} on {} {rest}", nodes(wards)),
    };
    let not_stored = not_stored.map(|text| Remark { kind: "release_not_stored", is_problem: false, text });
    by_text.into_iter().map(remark).chain(not_stored).collect()
}

/// Whether wards that have another release than that of a deploy fail, too. The cause is then elsewhere.
pub fn others_fail_too(deploy: &Deploy, fleet: &Fleet) -> bool {
    let name = deploys::subject(deploy);
    let is_other = |ward: &&Ward| {
        let is_target = deploy.targets.iter().any(|it| it.node == ward.node);
        short_name(ward) == name && !is_target && running(ward).all(|it| it.number != deploy.to_release)
    };
    Service { name, wards: fleet.wards.iter().filter(is_other).collect() }.failing_since().is_some()
}

/// Names the deploy that came shortly before the trouble of these wards, and how to undo it.
pub(crate) fn suspected_deploy(name: &str, wards: &[&Ward], fleet: &Fleet) -> Option<String> {
    let is_about_them = |it: &&Deploy| match Subject::of(it) {
        Subject::Ward(ward) => ward == name,
        Subject::Node(node) => wards.iter().all(|ward| ward.node == node),
    };
    let latest = fleet.deploys.iter().rfind(is_about_them);
    let deploy = latest.filter(|it| it.outcome() == DeployOutcome::Passed && !is_undo(it))?;
    let began = Service { name, wards: wards.to_vec() }.failing_since().unwrap_or(now(fleet));
    let after = began - date(deploy.stage_since)?;
    if after > SUSPECTED_FOR || began < date(deploy.started_at)? || others_fail_too(deploy, fleet) {
        return None;
    }
    let after = short_duration(Some(after.num_seconds().max(1).unsigned_abs() * 1_000));
    if let Subject::Node(node) = Subject::of(deploy) {
        return Some(format!(
            "node {node} was deployed {after} before; to take it out: wardkeep node drain {}",
            quoted(node)
        ));
    }
    // Since then, a restart may have brought another release.
    let has_it = |ward: &&&Ward| {
        of_ward(ward).is_none_or(|it| it.kept.as_ref().is_some_and(|it| it.number == deploy.to_release))
    };
    let ward = wards.iter().find(has_it)?;
    let how = match of_ward(ward) {
        Some(own) if own.previous.is_none() => "the release before it is not there any more".to_owned(),
        _ => format!("to go back: {} --undo", deploys::command(deploy)),
    };
    let what = if deploy.to_release > 0 { format!("release {}", deploy.to_release) } else { "it".to_owned() };
    Some(format!("{what} was deployed {after} before; {how}"))
}
