//! Watches a release after its deploy has passed, because no trial tries every write.
//!
//! It only suspects. The [`undo_check`](super::undo_check) finds out whether the earlier release does better.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    v1::{CallResults, Deploy, DeployTarget, Fleet, UndoCheck, Ward, WardState},
};
use wardkeep_report::{
    format::list,
    names::{path, short_name},
    releases::others_fail_too,
    services::short_method,
};
use wardkeep_server::deploys::FAILURES_TO_SUSPECT;

use super::{distinct, kept_release::kept};

/// One restart may be an accident.
const RESTARTS: u32 = 2;

/// A watch begins with the next snapshot of the fleet, which takes less than this even on a busy machine.
const BEGINS_WITHIN: Duration = Duration::from_secs(5);

/// The least time between two checks. Each gives some calls to the earlier release.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The calls of a method at one node that have succeeded, and those that have failed by the ward's own fault.
#[derive(Clone, Copy, Default)]
struct Totals {
    answers: u64,
    failures: u64,
}

impl Totals {
    fn of(results: &CallResults) -> Self {
        Self {
            answers: results.calls_total.saturating_sub(results.failures_total),
            failures: results.failures_total.saturating_sub(results.excused_total),
        }
    }

    fn since(self, before: Self) -> Self {
        Self {
            answers: self.answers.saturating_sub(before.answers),
            failures: self.failures.saturating_sub(before.failures),
        }
    }
}

/// What is remembered of one watch. A new supervisor begins it again.
#[derive(Clone)]
pub(super) struct Watch {
    /// By node and method. What was counted until then is not the release's alone.
    at_start: BTreeMap<(String, String), Totals>,
    /// Any method may have worked before the watch began, as when a new supervisor has taken it over.
    has_begun_late: bool,
    checked_at: Option<DateTime<Utc>>,
}

/// The wards that still have the release which the deploy has given them.
fn wards<'a>(parts: &'a [DeployTarget], release: u32, fleet: &'a Fleet) -> impl Iterator<Item = &'a Ward> {
    fleet.wards.iter().filter(move |ward| {
        let part = parts.iter().find(|it| it.node == ward.node && it.ward == short_name(ward));
        let number = part.map(|it| if it.to_release > 0 { it.to_release } else { release });
        ward.state() != WardState::Unknown && number.is_some() && number == kept(ward).map(|it| it.number)
    })
}

fn methods(ward: &Ward) -> impl Iterator<Item = &CallResults> {
    ward.results.iter().flat_map(|it| &it.methods)
}

fn fails_now(method: &CallResults) -> bool {
    method.failing_since.is_some() || method.failed_in_a_row >= FAILURES_TO_SUSPECT
}

/// The paths of the methods of a service that fail now.
pub(crate) fn failing_methods(service: &str, fleet: &Fleet) -> Vec<String> {
    let all = fleet.wards.iter().filter(|it| short_name(it) == service).flat_map(methods);
    let has_never_worked = |it: &CallResults| it.failures_total > 0 && it.failures_total == it.calls_total;
    let failing = all.filter(|it| it.failed_in_a_row > 0 && fails_now(it) || has_never_worked(it));
    distinct(failing.map(|it| it.name.clone()))
}

impl Watch {
    pub(super) fn begin(deploy: &Deploy, fleet: &Fleet, now: DateTime<Utc>) -> Self {
        let mut at_start = BTreeMap::new();
        for ward in wards(&deploy.targets, deploy.to_release, fleet) {
            at_start.extend(methods(ward).map(|it| ((ward.node.clone(), it.name.clone()), Totals::of(it))));
        }
        let has_begun_late = date(deploy.stage_since).is_some_and(|passed| now > passed + BEGINS_WITHIN);
        Self { at_start, has_begun_late, checked_at: None }
    }

    /// The undo to try now, if the release fails.
    pub(super) fn suspicion(
        &mut self,
        deploy: &Deploy,
        fleet: &Fleet,
        now: DateTime<Utc>,
    ) -> Option<UndoCheck> {
        // Without a canary, visitors notice each check.
        let is_too_soon = self.checked_at.is_some_and(|at| deploy.stops_first || now < at + CHECK_INTERVAL);
        if is_too_soon || others_fail_too(deploy, fleet) {
            return None;
        }

        let failing_methods = self.failing_methods(deploy, fleet);
        let why = match list(failing_methods.iter().map(|it| short_method(it)), 3) {
            names if !failing_methods.is_empty() => format!("the new release fails {names}"),
            _ => crashes(deploy, fleet)?,
        };
        self.checked_at = Some(now);
        Some(UndoCheck { deploy: deploy.id.clone(), why, failing_methods })
    }

    fn failing_methods(&self, deploy: &Deploy, fleet: &Fleet) -> Vec<String> {
        let mut failing = BTreeSet::new();
        for ward in wards(&deploy.targets, deploy.to_release, fleet) {
            for method in methods(ward).filter(|it| !deploy.failed_before.contains(&it.name)) {
                let before = self.at_start.get(&(ward.node.clone(), method.name.clone())).copied();
                let Totals { answers, failures } = Totals::of(method).since(before.unwrap_or_default());
                if !fails_now(method) || failures < u64::from(FAILURES_TO_SUSPECT) {
                    continue;
                }
                // It has worked with this release, so the cause is likely elsewhere. If that is in an only process, a new
                // one of any release would do better.
                let may_have_worked = answers > 0 || self.has_begun_late;
                if may_have_worked && has_one_process(deploy, fleet) && !is_asked_for(deploy) {
                    return Vec::new();
                }
                failing.insert(method.name.clone());
            }
        }
        failing.into_iter().collect()
    }
}

fn has_one_process(deploy: &Deploy, fleet: &Fleet) -> bool {
    let copies = wards(&deploy.targets, deploy.to_release, fleet).filter_map(|ward| ward.copies.as_ref());
    deploy.stops_first || copies.map(|it| it.wanted).sum::<u32>() == 1
}

fn is_asked_for(deploy: &Deploy) -> bool {
    deploy.request.as_ref().is_some_and(|it| it.watch.is_some())
}

fn crashes(deploy: &Deploy, fleet: &Fleet) -> Option<String> {
    let keeps_ending = |ward: &&Ward| {
        let has_restarted =
            ward.recent_restarts >= RESTARTS && date(ward.started_at) > date(deploy.stage_since);
        has_restarted || ward.copies.as_ref().is_some_and(|it| it.keep_failing || it.cannot_start)
    };
    // A worker has no calls by which the earlier release could show that it does better.
    let followers = if is_asked_for(deploy) { &deploy.followers[..] } else { &[] };
    let mut watched =
        wards(&deploy.targets, deploy.to_release, fleet).chain(wards(followers, deploy.to_release, fleet));
    let ward = watched.find(keeps_ending)?;
    Some(format!("the processes of {} keep failing", path(ward)))
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::v1::{Copies, DeployRequest, Results, WardRelease, WardReleases, WardSpec};

    use super::*;

    /// Whether a release is suspected when a method fails three times, after so many answers. Its watch begins `late` seconds after its deploy.
    fn is_suspected(copies: u32, answers: u64, late: u64) -> bool {
        let passed = Utc::now();
        let now = passed + Duration::from_secs(late);
        let deploy = Deploy {
            request: Some(DeployRequest { ward: "web".into(), ..Default::default() }),
            targets: vec![DeployTarget { node: "n".into(), ward: "web".into(), ..Default::default() }],
            to_release: 2,
            stage_since: Some(wardkeep_proto::timestamp(passed)),
            ..Default::default()
        };
        let fleet = |answers: u64, failures: u32| {
            let method = CallResults {
                name: "POST /".into(),
                calls_total: answers + u64::from(failures),
                failures_total: failures.into(),
                failed_in_a_row: failures,
                ..Default::default()
            };
            let kept = Some(WardRelease { number: 2, ..Default::default() });
            let releases = Some(Box::new(WardReleases { kept, ..Default::default() }));
            let ward = Ward {
                node: "n".into(),
                spec: Some(WardSpec { name: "web".into(), ..Default::default() }),
                state: WardState::Running.into(),
                copies: Some(Copies { wanted: copies, releases, ..Default::default() }),
                results: Some(Results { methods: vec![method], ..Default::default() }),
                ..Default::default()
            };
            Fleet { wards: vec![ward], ..Default::default() }
        };
        Watch::begin(&deploy, &fleet(0, 0), now).suspicion(&deploy, &fleet(answers, 3), now).is_some()
    }

    #[test]
    fn an_only_process_that_breaks_after_good_work_says_nothing_about_its_release() {
        assert!(!is_suspected(1, 10, 0));
        assert!(!is_suspected(1, 0, 60));
        assert!(is_suspected(1, 0, 0));
        assert!(is_suspected(2, 10, 60));
    }
}
