//! The one statistical test of deploys.
//!
//! Both releases have had some calls, and some of those were bad: failed, slow or different. If the releases are alike, each bad call
//! falls on one of them in proportion to its calls. [`odds`] says how much better a worse release explains where they fell. For alike
//! releases that ever reaches 1,000 with a chance of about 1 in 1,000, however often it is computed (Ville's inequality). So the counts
//! can be judged as they come.

/// From these odds on, the release is worse.
pub(super) const SURE: f64 = 1_000.0;

/// From these on, more calls are needed.
pub(super) const DOUBTFUL: f64 = 2.0;

/// How many times as many bad calls a worse release may have. Each is taken to be as likely.
const RATIOS: [f64; 3] = [3.0, 10.0, 100.0];

/// The number of bad calls, and of all.
pub(super) type Bad = (u64, u64);

/// Each method has the calls of the new release and those of the old one. They may be shared out differently in each.
fn odds(methods: &[[Bad; 2]]) -> f64 {
    let given = |ratio: f64| {
        let log_odds = |&[(new, of_new), (old, of_old)]: &[Bad; 2]| {
            let share = of_new as f64 / (of_new as f64 + of_old as f64).max(1.0);
            new as f64 * ratio.ln() - (new as f64 + old as f64) * (share * ratio + 1.0 - share).ln()
        };
        methods.iter().map(log_odds).sum::<f64>().exp()
    };
    RATIOS.map(given).iter().sum::<f64>() / RATIOS.len() as f64
}

/// The odds of several methods together, if the share of bad calls has grown by at least `least`.
pub(super) fn weigh_all(methods: &[[Bad; 2]], least: f64) -> f64 {
    let [new, old] = [0, 1].map(|side| {
        let calls: f64 = methods.iter().map(|it| it[side].1 as f64).sum();
        methods.iter().map(|it| it[side].0 as f64).sum::<f64>() / calls.max(1.0)
    });
    if new - old >= least { odds(methods) } else { 0.0 }
}

/// The same for one.
pub(super) fn weigh(new: Bad, old: Bad, least: f64) -> f64 {
    weigh_all(&[[new, old]], least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_weighs_more_the_fewer_calls_the_candidate_has_had() {
        let needed = |new, old| (1..).find(|&bad| weigh((bad, new), (0, old), 0.005) >= SURE);
        assert_eq!((needed(300, 300), needed(30, 270)), (Some(12), Some(4)));
        assert!(odds(&[[(30, 100), (270, 900)]]) < 1.0 && odds(&[[(0, 0), (0, 0)]]) == 1.0);
        assert!(odds(&[[(u64::MAX, u64::MAX), (0, u64::MAX)]]) >= SURE);
    }

    #[test]
    fn failures_add_up_over_methods_but_another_mix_of_methods_is_no_evidence() {
        assert!(weigh_all(&[[(1, 1), (0, 1)]; 12], 0.005) >= SURE);
        assert!(weigh_all(&[[(20, 20), (20, 20)], [(0, 10), (0, 900)]], 0.005) < 1.0);
    }
}
