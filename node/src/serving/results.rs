//! What the pool does about a copy that does worse than the others. [`Siblings`] has the rule.
//!
//! A suspected copy gets next to no calls. An outlier is replaced like one that is recycled, so it loses no call.

use wardkeep_steward::{Siblings, Standing};

use super::{
    avoidance::Avoidance,
    copies::{Copies, Endpoint},
};
use crate::ward::rules::Rules;

/// What the results of the ready copies call for.
#[derive(Default)]
pub(super) struct Verdict {
    /// The number of the copy to replace, and the evidence.
    pub(super) outlier: Option<(u64, String)>,
    /// For operators.
    pub(super) problem: Option<String>,
}

/// Judges the copies.
pub(super) fn judge(copies: &Copies, ready: &[&Endpoint], rules: &Rules, observes: bool) -> Verdict {
    let (now, mut verdict) = (copies.now(), Verdict::default());
    let siblings: &mut Siblings<u64> = &mut copies.siblings.lock();
    siblings.tolerate(rules.max_failure_rate);
    siblings.retain(|number| ready.iter().any(|endpoint| endpoint.number == *number));
    siblings.judge(now);
    for endpoint in ready {
        let (number, standing) = (endpoint.number, siblings.standing(&endpoint.number));
        endpoint.state().avoidance = Avoidance::of(standing);
        let (evidence, then) = match standing {
            Standing::Convicted(evidence) if !rules.replace_failing => {
                (evidence, "it is avoided, and not replaced because replace_failing is off")
            }
            Standing::Convicted(evidence) if observes => {
                endpoint.note_replacement(evidence.to_string());
                (evidence, "it is avoided, and not replaced because of --observe")
            }
            Standing::Convicted(evidence) => {
                verdict.outlier.get_or_insert_with(|| (number, format!("{endpoint} {evidence}")));
                (evidence, "it is being replaced")
            }
            Standing::Hopeless(evidence) => {
                (evidence, "it is avoided, and not replaced because the last replacement did not help")
            }
            _ => continue,
        };
        verdict.problem = Some(format!("{endpoint} {evidence}; {then}"));
    }
    verdict
}
