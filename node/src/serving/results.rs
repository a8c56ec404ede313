//! What the pool does about a copy that does worse than the others. [`Siblings`] has the rule.
//!
//! A suspected copy gets next to no calls. A convicted one is replaced like one that is recycled, so it loses no call.

use std::time::Duration;

use wardkeep_steward::{Siblings, Standing, Symptom};

use super::copies::{Copies, Worker};
use crate::ward::rules::Rules;

/// Least time between two calls to a suspected copy, and to a convicted one.
const TRIAL_PAUSE: Duration = Duration::from_millis(400);
const CONVICT_PAUSE: Duration = Duration::from_secs(2);

/// What the results of the ready copies call for.
#[derive(Default)]
pub(super) struct Verdict {
    /// The number of the copy to replace, and the evidence.
    pub(super) convict: Option<(u64, String)>,
    /// For operators.
    pub(super) problem: Option<String>,
}

/// How a copy is avoided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Avoidance {
    /// The least time between two calls that test it.
    pub(super) pause: Duration,
    /// It gets its share while the others have no free worker. A few long requests can make a good copy look slow.
    pub(super) helps_out: bool,
    pub(super) is_convicted: bool,
}

impl Avoidance {
    /// `None` if a copy with this standing gets its full share.
    pub(super) fn of(standing: Standing) -> Option<Self> {
        match standing {
            Standing::Good => None,
            Standing::Suspected(evidence) => Some(Self {
                pause: TRIAL_PAUSE,
                helps_out: evidence.symptom == Symptom::Slowness,
                is_convicted: false,
            }),
            _ => Some(Self { pause: CONVICT_PAUSE, helps_out: false, is_convicted: true }),
        }
    }
}

/// Judges the copies.
pub(super) fn judge(copies: &Copies, ready: &[&Worker], rules: &Rules) -> Verdict {
    let (now, mut verdict) = (copies.now(), Verdict::default());
    let siblings: &mut Siblings<u64> = &mut copies.siblings();
    siblings.tolerate(rules.max_failure_rate);
    siblings.retain(|number| ready.iter().any(|worker| worker.number == *number));
    siblings.judge(now);
    for worker in ready {
        let (number, standing) = (worker.number, siblings.standing(&worker.number));
        worker.state().avoidance = Avoidance::of(standing);
        let (evidence, then) = match standing {
            Standing::Convicted(evidence) if !rules.replace_failing => {
                (evidence, "it is avoided, and not replaced because replace_failing is off")
            }
            Standing::Convicted(evidence) => {
                verdict.convict.get_or_insert_with(|| (number, format!("{worker} {evidence}")));
                (evidence, "it is being replaced")
            }
            Standing::Hopeless(evidence) => {
                (evidence, "it is avoided, and not replaced because the last replacement did not help")
            }
            _ => continue,
        };
        verdict.problem = Some(format!("{worker} {evidence}; {then}"));
    }
    verdict
}
