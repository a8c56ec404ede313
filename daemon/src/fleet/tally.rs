//! Counters and histograms for the metrics. They are updated with each note that the steward makes.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use wardkeep_proto::v1;
use wardkeep_server::metrics::Histogram;
use wardkeep_steward::{Asked, ExitKind, NodeName, Note, Verdict, What};

/// Bucket bounds for the time to detect and to heal a failure, in seconds. Longer times are in a last, open
/// bucket.
const FAILURE_BUCKETS: &[f64] =
    &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0];

/// Bucket bounds for the lateness of the fleet's loop, in seconds.
pub(crate) const LATENESS_BUCKETS: &[f64] =
    &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0];

/// Bucket bounds for the duration of writes, in seconds.
pub(crate) const WRITE_BUCKETS: &[f64] = LATENESS_BUCKETS;

/// How many failures can be timed at once. Further ones are counted, but it is not measured how long they
/// take to heal.
const MAX_OPEN_FAILURES: usize = 65_536;

/// Counters by label. All labels are there from the beginning, so that what has not happened yet is 0 and not
/// absent.
pub(crate) type Counts<const L: usize> = BTreeMap<[&'static str; L], u64>;

/// Counters for these kinds of things, by reason.
fn counts(of: &[(&'static str, &[&'static str])]) -> Counts<2> {
    of.iter().flat_map(|(kind, reasons)| reasons.iter().map(move |reason| ([*kind, *reason], 0))).collect()
}

fn count<const L: usize>(counts: &mut Counts<L>, labels: [&'static str; L]) {
    *counts.entry(labels).or_default() += 1;
}

/// Histograms by the value of their label.
pub(crate) type Histograms = BTreeMap<&'static str, Histogram>;

/// A node, or one of its wards.
type Place = (NodeName, Option<Arc<str>>);

/// A failure that has not healed yet.
#[derive(Clone, Copy, Debug)]
struct OpenFailure {
    since: Duration,
    why: &'static str,
}

/// Everything that has been counted since the supervisor started.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    /// Labels: `node` or `ward`, and the verdict.
    pub(crate) verdicts: Counts<2>,
    /// Labels: what was restarted, and the reason.
    pub(crate) restarts: Counts<2>,
    /// Label: who decides next, or `quarantine`.
    pub(crate) escalations: Counts<1>,
    /// Times the steward doubted its own view and waited longer before it judged.
    pub(crate) doubts: u64,
    /// Times restarts had to wait for the fleet's restart budget.
    pub(crate) budget_spent: u64,
    /// Messages about older boots or incarnations, which were dropped.
    pub(crate) stale: u64,
    /// Time to detect a failure, by verdict.
    pub(crate) detection: Histograms,
    /// Time to heal a failure, of nodes and of wards.
    pub(crate) healing: Histograms,
    open: HashMap<Place, OpenFailure>,
}

impl Default for Tally {
    fn default() -> Self {
        Self {
            verdicts: counts(&[
                ("ward", &["crashed", "stalled", "runtime_stalled"]),
                ("node", &["crashed", "runtime_stalled", "unreachable"]),
            ]),
            restarts: counts(&[
                ("ward", &["crashed", "stalled", "ended", "failing", "operator"]),
                ("group", &["member_failed"]),
                ("node", &["group_gave_up", "leaked_threads", "launched", "operator"]),
            ]),
            escalations: [["group"], ["node"], ["quarantine"]].map(|to| (to, 0)).into(),
            doubts: 0,
            budget_spent: 0,
            stale: 0,
            detection: ["stalled", "unreachable"]
                .map(|verdict| (verdict, Histogram::new(FAILURE_BUCKETS)))
                .into(),
            healing: ["node", "ward"].map(|of| (of, Histogram::new(FAILURE_BUCKETS))).into(),
            open: HashMap::new(),
        }
    }
}

impl Tally {
    /// Counts a note of the steward. `evidence` is what a verdict is based on, and `now` is the time on the
    /// steward's clock.
    pub(crate) fn record(&mut self, note: &Note, evidence: Option<&v1::Evidence>, now: Duration) {
        let node = note.node.clone().or_else(|| note.ward.as_ref().map(|ward| ward.node.clone()));
        let place = node.map(|node| (node, note.ward.as_ref().map(|ward| ward.ward.clone())));
        match &note.what {
            What::NodeVerdict(Verdict::Healthy) | What::NodeAttended { .. } => {
                self.healed(place, "node", now)
            }
            What::NodeVerdict(verdict) => {
                count(&mut self.verdicts, ["node", verdict_label(*verdict)]);
                self.failed(place, verdict_label(*verdict), now);
                if *verdict == Verdict::Unreachable {
                    self.detected("unreachable", evidence.and_then(|it| it.last_report));
                }
            }
            What::NodeLeft { goodbye: false } => self.failed(place, "left", now),
            What::NodeLeft { goodbye: true } => self.closed(place),
            What::WardRunning => self.healed(place, "ward", now),
            What::WardVerdict(Verdict::Healthy) => {}
            What::WardVerdict(verdict) => {
                count(&mut self.verdicts, ["ward", verdict_label(*verdict)]);
                self.failed(place, verdict_label(*verdict), now);
                if *verdict == Verdict::Stalled {
                    let oldest = evidence.and_then(|it| it.oldest_work.or(it.last_pulse));
                    self.detected("stalled", oldest);
                }
            }
            What::WardExited(ExitKind::Done) => self.failed(place, "ended", now),
            What::WardRestart { .. } => {
                let why = place.and_then(|place| self.open.get(&place)).map_or("ended", |open| open.why);
                let reason = if matches!(why, "stalled" | "ended") { why } else { "crashed" };
                count(&mut self.restarts, ["ward", reason]);
            }
            What::GroupRestart { .. } => count(&mut self.restarts, ["group", "member_failed"]),
            What::NodeRestart { group: Some(_) } => {
                count(&mut self.restarts, ["node", "group_gave_up"]);
                count(&mut self.escalations, ["node"]);
            }
            What::NodeRestart { group: None } => count(&mut self.restarts, ["node", "leaked_threads"]),
            What::NodeLaunch { .. } => count(&mut self.restarts, ["node", "launched"]),
            What::WardGaveUp { .. } | What::GroupGaveUp { .. } => {
                count(&mut self.escalations, ["quarantine"])
            }
            What::GroupFailed { .. } => {
                if note.reach.as_ref().is_some_and(|reach| reach.escalates_to.is_some()) {
                    count(&mut self.escalations, ["group"]);
                }
            }
            What::Asked(asked) => {
                if *asked == Asked::Restart {
                    count(&mut self.restarts, ["ward", "operator"]);
                }
                // The operator decides how long the rest takes, so it is not timed.
                self.closed(place);
            }
            What::DoubtsItself { .. } => self.doubts += 1,
            What::BudgetSpent => self.budget_spent += 1,
            What::StaleDropped => self.stale += 1,
            What::WardStarting
            | What::WardExited(_)
            | What::GroupShutDown { .. }
            | What::NodeNotRestarted => {}
        }
    }

    /// Counts the restart of a ward that has failed calls which its replicas answer.
    pub(crate) fn ward_replaced(&mut self) {
        count(&mut self.restarts, ["ward", "failing"]);
    }

    /// Counts a restart of a node that an operator requested.
    pub(crate) fn node_restart_asked(&mut self) {
        count(&mut self.restarts, ["node", "operator"]);
    }

    /// Forgets the open failures of a node that is no longer known.
    pub(crate) fn forget(&mut self, node: &str) {
        self.open.retain(|(name, _), _| **name != *node);
    }

    fn failed(&mut self, place: Option<Place>, why: &'static str, now: Duration) {
        let Some(place) = place else { return };
        if let Some(open) = self.open.get_mut(&place) {
            // The failure keeps the time at which it began.
            open.why = why;
        } else if self.open.len() < MAX_OPEN_FAILURES {
            self.open.insert(place, OpenFailure { since: now, why });
        }
    }

    fn closed(&mut self, place: Option<Place>) {
        place.and_then(|place| self.open.remove(&place));
    }

    fn healed(&mut self, place: Option<Place>, of: &'static str, now: Duration) {
        let Some(open) = place.and_then(|place| self.open.remove(&place)) else { return };
        if let Some(histogram) = self.healing.get_mut(of) {
            histogram.observe(now.saturating_sub(open.since));
        }
    }

    fn detected(&mut self, verdict: &'static str, after: Option<prost_types::Duration>) {
        let after = after.and_then(|after| Duration::try_from(after).ok());
        if let (Some(histogram), Some(after)) = (self.detection.get_mut(verdict), after) {
            histogram.observe(after);
        }
    }
}

fn verdict_label(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Healthy => "healthy",
        Verdict::Crashed => "crashed",
        Verdict::Stalled => "stalled",
        Verdict::RuntimeStalled => "runtime_stalled",
        Verdict::Unreachable => "unreachable",
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::duration;
    use wardkeep_steward::{Cause, WardId};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn of(node: &str, ward: Option<&str>, what: What) -> Note {
        Note {
            node: Some(node.into()),
            ward: ward.map(|ward| WardId::new(node, ward)),
            incarnation: 1,
            what,
            cause: Cause::default(),
            reach: None,
        }
    }

    fn nonzero<const L: usize>(counts: &Counts<L>) -> Vec<(String, u64)> {
        counts.iter().filter(|(_, n)| **n > 0).map(|(labels, n)| (labels.join("/"), *n)).collect()
    }

    #[test]
    fn a_stall_is_detected_restarted_and_healed_once() {
        let mut tally = Tally::default();
        let evidence = v1::Evidence { oldest_work: Some(duration(1_200 * MS)), ..Default::default() };
        tally.record(&of("n", Some("w"), What::WardVerdict(Verdict::Stalled)), Some(&evidence), 5_000 * MS);
        let restart = What::WardRestart { recent: 1, intensity: 5, delay: Duration::ZERO };
        tally.record(&of("n", Some("w"), restart), None, 5_000 * MS);
        tally.record(&of("n", Some("w"), What::WardExited(ExitKind::Abandoned)), None, 5_100 * MS);
        tally.record(&of("n", Some("w"), What::WardRunning), None, 5_300 * MS);
        tally.record(&of("n", Some("w"), What::WardRunning), None, 9_000 * MS);
        assert_eq!(nonzero(&tally.verdicts), [("ward/stalled".to_owned(), 1)]);
        assert_eq!(nonzero(&tally.restarts), [("ward/stalled".to_owned(), 1)]);
        assert_eq!((tally.detection["stalled"].count(), tally.detection["stalled"].sum()), (1, 1.2));
        assert_eq!((tally.healing["ward"].count(), tally.healing["ward"].sum()), (1, 0.3));
        assert!(tally.open.is_empty());
    }

    #[test]
    fn the_failure_of_a_lost_node_lasts_until_it_is_connected_again() {
        let mut tally = Tally::default();
        tally.record(&of("n", None, What::NodeLeft { goodbye: false }), None, 1_000 * MS);
        let evidence = v1::Evidence { last_report: Some(duration(400 * MS)), ..Default::default() };
        tally.record(&of("n", None, What::NodeVerdict(Verdict::Unreachable)), Some(&evidence), 1_400 * MS);
        tally.record(&of("n", None, What::NodeLaunch { delay: Duration::ZERO }), None, 1_400 * MS);
        tally.record(&of("n", None, What::NodeAttended { again: false }), None, 3_000 * MS);
        assert_eq!(nonzero(&tally.restarts), [("node/launched".to_owned(), 1)]);
        assert_eq!(tally.healing["node"].sum(), 2.0);
        assert_eq!(tally.detection["unreachable"].sum(), 0.4);
    }

    #[test]
    fn what_an_operator_requested_is_not_timed_as_a_failure() {
        let mut tally = Tally::default();
        tally.record(&of("n", Some("w"), What::Asked(Asked::Restart)), None, MS);
        tally.record(&of("n", Some("w"), What::WardExited(ExitKind::Stopped)), None, 2 * MS);
        tally.record(&of("n", Some("w"), What::WardRunning), None, 3 * MS);
        tally.record(&of("n", None, What::NodeLeft { goodbye: true }), None, 4 * MS);
        tally.record(&of("n", None, What::NodeAttended { again: false }), None, 5 * MS);
        assert_eq!(nonzero(&tally.restarts), [("ward/operator".to_owned(), 1)]);
        assert!(tally.healing.values().all(|histogram| histogram.count() == 0));
    }

    #[test]
    fn a_value_counts_in_the_first_bucket_that_holds_it() {
        let mut histogram = Histogram::new(&[0.1, 1.0]);
        [100 * MS, 101 * MS, 5_000 * MS].into_iter().for_each(|value| histogram.observe(value));
        assert_eq!(histogram.buckets(), [(0.1, 1), (1.0, 1), (f64::INFINITY, 1)]);
        assert_eq!(histogram.count(), 3);
    }
}
