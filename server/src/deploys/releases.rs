//! Which release of a service a node has, and what follows from that. Nodes and the supervisor use the same rules.

use wardkeep_proto::v1::{
    ReleaseMarks, ReleaseStanding as Standing, ReleaseState as State, ServiceRelease, ServiceReleases,
    WardRelease,
};

/// Most releases that a service remembers.
pub const MAX_RELEASES: usize = 16;

/// Most marks and nodes of a release. Further nodes are matched like newcomers.
pub const MAX_NODES: usize = 64;

/// Most symbolic links that a ward reports. A command has one or two.
pub const MAX_LINKS: usize = 16;

/// Whether these are the same files, started in the same way.
pub fn is_same(one: &ReleaseMarks, other: &ReleaseMarks) -> bool {
    one.content == other.content && one.settings == other.settings
}

/// Whether a release has had these files on some node.
pub fn has_content(release: &ServiceRelease, marks: &ReleaseMarks) -> bool {
    release.marks.iter().any(|it| it.content == marks.content)
}

/// The links of a release that some other release lacks. That of an interpreter is the same in all.
pub fn own_links<'a>(service: &ServiceReleases, marks: &'a ReleaseMarks) -> Vec<&'a String> {
    let is_in = |release: &ServiceRelease, link| release.marks.iter().any(|it| it.links.contains(link));
    marks.links.iter().filter(|link| !service.releases.iter().all(|it| is_in(it, link))).collect()
}

fn has_links_of(service: &ServiceReleases, marks: &ReleaseMarks, release: &ServiceRelease) -> bool {
    release.marks.iter().any(|known| {
        let links = own_links(service, known);
        !links.is_empty() && links.iter().all(|link| marks.links.contains(link))
    })
}

/// Whether no link tells a release from the others.
fn is_in_place(service: &ServiceReleases, release: &ServiceRelease) -> bool {
    release.marks.iter().all(|known| own_links(service, known).is_empty())
}

/// The release with these files, if all that have had them are rejected. Another variable does not make them a new one.
fn with_rejected_files<'a>(service: &'a ServiceReleases, marks: &ReleaseMarks) -> Option<&'a ServiceRelease> {
    let has_them = |it: &&ServiceRelease| {
        has_content(it, marks) && (has_links_of(service, marks, it) || is_in_place(service, it))
    };
    let found = || service.releases.iter().filter(has_them);
    found().next_back().filter(|_| found().all(|it| it.state() == State::Rejected))
}

/// The release that a node has. One that took part in its deploy knows it exactly. A newcomer matches by name, or else by
/// where its links lead. If that leaves several, or if they were deployed in place, the content decides.
pub fn identify<'a>(
    service: &'a ServiceReleases,
    node: &str,
    marks: &ReleaseMarks,
) -> Option<&'a ServiceRelease> {
    let is_exact = |release: &&ServiceRelease| release.marks.iter().any(|it| is_same(it, marks));
    if let Some(release) = service.releases.iter().rfind(is_exact) {
        return Some(release);
    }
    let missed = || service.releases.iter().filter(|it| !it.nodes.iter().any(|it| it == node));
    let mut found = Vec::from_iter(missed().filter(|it| !marks.name.is_empty() && it.name == marks.name));
    if found.is_empty() {
        found.extend(missed().filter(|it| has_links_of(service, marks, it)));
    }
    if let [only] = found[..]
        && !service.releases.iter().any(|it| has_content(it, marks))
    {
        return Some(only);
    }
    if found.is_empty() {
        found.extend(missed().filter(|it| is_in_place(service, it)));
    }
    found.retain(|it| has_content(it, marks));
    if let [only] = found[..] { Some(only) } else { None }
}

/// Fills in the number, name and standing of a node's release.
pub fn judge(service: &ServiceReleases, node: &str, release: &mut WardRelease) {
    let marks = release.marks.clone().unwrap_or_default();
    let known =
        identify(service, node, &marks).or_else(|| with_rejected_files(service, &marks)).filter(|known| {
            !release.overwritten && (has_content(known, &marks) || !release.edited && !release.substitute)
        });
    release.number = known.map_or(0, |it| it.number);
    release.name = known.map(|it| it.name.clone()).filter(|it| !it.is_empty()).unwrap_or(marks.name);
    release.set_standing(standing(service, node, release, known));
}

fn standing(
    service: &ServiceReleases,
    node: &str,
    release: &WardRelease,
    known: Option<&ServiceRelease>,
) -> Standing {
    let Some(known) = known else {
        return match release {
            WardRelease { overwritten: true, .. } => Standing::Rejected,
            WardRelease { substitute: true, .. } => Standing::Unasked,
            WardRelease { adopted: true, .. } => Standing::Adopted,
            _ => Standing::Unknown,
        };
    };
    let is_on_trial = known.number == service.on_trial;
    if is_on_trial && release.deploy == service.deploy {
        return Standing::Rolling;
    }
    if known.state() == State::Rejected || known.rejected_on.iter().any(|it| it == node) {
        return if release.forced { Standing::Adopted } else { Standing::Rejected };
    }
    if known.number == service.current {
        Standing::Current
    } else if release.adopted {
        Standing::Adopted
    } else if is_on_trial && known.state() != State::Passed {
        Standing::Early
    } else if release.substitute || known.state() == State::NotProven {
        Standing::Unasked
    } else {
        Standing::Other
    }
}

/// Whether its copies get calls only if no other can serve.
pub fn is_withheld(release: &WardRelease) -> bool {
    matches!(release.standing(), Standing::Rejected | Standing::Early)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `settings` stands for the node and its variables.
    fn marks(folder: &str, content: u64, settings: u64) -> ReleaseMarks {
        let links = vec!["python3 -> python3.11".to_owned(), format!("current -> {folder}")];
        ReleaseMarks { name: String::new(), links, content, settings }
    }

    /// Node `a` has deployed these. The first is current, and the others are rejected.
    fn service(all: &[ReleaseMarks]) -> ServiceReleases {
        let release = |(marks, number): (&ReleaseMarks, u32)| ServiceRelease {
            number,
            name: format!("v{number}"),
            state: if number == 1 { State::Passed } else { State::Rejected }.into(),
            marks: vec![marks.clone()],
            nodes: vec!["a".to_owned()],
            ..Default::default()
        };
        ServiceReleases {
            releases: all.iter().zip(1..).map(release).collect(),
            current: 1,
            ..Default::default()
        }
    }

    #[test]
    fn a_newcomer_matches_by_name_or_links_and_is_otherwise_unknown() {
        let linked = service(&[marks("1", 1, 1), marks("2", 2, 2)]);
        let in_place = service(&[marks("1", 1, 1), marks("1", 2, 1)]);
        let by_variable = service(&[marks("1", 1, 1), marks("1", 1, 2)]);
        for (service, node, marks, number) in [
            (&linked, "a", marks("2", 2, 2), Some(2)),
            (&linked, "new", marks("2", 9, 9), Some(2)),
            (&linked, "new", ReleaseMarks { name: "v2".into(), ..Default::default() }, Some(2)),
            (&linked, "new", marks("3", 2, 9), None),
            (&linked, "new", marks("2", 1, 9), None),
            // The operator has mended a file or a variable.
            (&linked, "a", marks("2", 3, 2), None),
            (&linked, "a", marks("2", 2, 3), None),
            (&in_place, "new", marks("1", 2, 9), Some(2)),
            (&in_place, "new", marks("1", 3, 9), None),
            (&by_variable, "new", marks("1", 1, 9), None),
        ] {
            assert_eq!(identify(service, node, &marks).map(|it| it.number), number, "{node}: {marks:?}");
        }
    }

    #[test]
    fn only_force_lets_a_rejected_release_serve_and_a_mended_one_is_another() {
        let service = service(&[marks("1", 1, 1), marks("2", 2, 2)]);
        let standing = |mut release: WardRelease| {
            judge(&service, "new", &mut release);
            release.standing()
        };
        let asked = WardRelease { marks: Some(marks("2", 9, 9)), adopted: true, ..Default::default() };
        assert_eq!(standing(asked.clone()), Standing::Rejected);
        assert_eq!(standing(WardRelease { forced: true, ..asked.clone() }), Standing::Adopted);
        assert_eq!(standing(WardRelease { edited: true, ..asked }), Standing::Adopted);
        let changed = WardRelease { marks: Some(marks("1", 9, 9)), substitute: true, ..Default::default() };
        assert_eq!(standing(changed), Standing::Unasked);
        let mut with_other_variable =
            WardRelease { marks: Some(marks("2", 2, 3)), adopted: true, ..Default::default() };
        judge(&service, "a", &mut with_other_variable);
        assert_eq!(with_other_variable.standing(), Standing::Rejected);
    }
}
