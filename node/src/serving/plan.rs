//! Decides which copy to start or retire next.

/// How far a copy is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Starting,
    Ready,
    /// It takes no new calls, and ends when it has finished those that it has.
    Leaving,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Start,
    /// The copy at this index has to leave.
    Retire(usize),
}

/// The next step towards `wanted` ready copies of which none is outdated. `copies` has the stage of each, the oldest
/// first, and whether it is outdated. `exclusive`: two copies cannot run at the same time.
pub(super) fn next(copies: &[(Stage, bool)], wanted: usize, exclusive: bool) -> Option<Step> {
    let count = |stage| copies.iter().filter(|copy| copy.0 == stage).count();
    let outdated = |stage| copies.iter().position(|copy| *copy == (stage, true));
    let [starting, ready, leaving] = [Stage::Starting, Stage::Ready, Stage::Leaving].map(count);
    let surplus = outdated(Stage::Ready).filter(|_| ready > wanted || exclusive);
    if let Some(index) = outdated(Stage::Starting).or(surplus) {
        return Some(Step::Retire(index));
    }
    // Fewer are wanted now. Those that are still starting go first, and then the newest, which have the fewest sessions.
    let newest = |stage| copies.iter().rposition(|copy| *copy == (stage, false));
    if outdated(Stage::Ready).is_none() && starting + ready > wanted {
        return newest(Stage::Starting).or(newest(Stage::Ready)).map(Step::Retire);
    }

    let replaces = outdated(Stage::Ready).is_some() && starting == 0 && leaving < wanted;
    let starts = if exclusive { copies.is_empty() } else { starting + ready < wanted || replaces };
    starts.then_some(Step::Start)
}

/// What takes the place of [`Step::Start`] while there is no memory for another copy.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WithoutRoom {
    /// A copy that leaves will free some, or one that starts may take less than is reserved.
    Wait,
    /// The outdated copy at this index leaves before its replacement starts.
    StopFirst(usize),
    /// The same for the only copy, so calls would have to wait.
    Pause(usize),
    /// Fewer run than are wanted.
    Missing,
    /// No copy runs, so there is none to lose.
    Start,
}

/// `copies` and `wanted` are as for [`next`].
pub(super) fn without_room(copies: &[(Stage, bool)], wanted: usize) -> WithoutRoom {
    if copies.iter().any(|copy| copy.0 != Stage::Ready) {
        return WithoutRoom::Wait;
    }
    match (copies.len(), copies.iter().position(|copy| copy.1)) {
        (0, _) => WithoutRoom::Start,
        (1, Some(index)) if wanted == 1 => WithoutRoom::Pause(index),
        (ready, Some(index)) if ready >= wanted => WithoutRoom::StopFirst(index),
        _ => WithoutRoom::Missing,
    }
}

/// The same as [`next`] for copies that get no calls: each ends before its successor starts. `may_go_on`: no new copy is in its first seconds.
pub(super) fn next_in_background(copies: &[(Stage, bool)], wanted: usize, may_go_on: bool) -> Option<Step> {
    let outdated = |stage| copies.iter().position(|copy| *copy == (stage, true));
    if let Some(index) = outdated(Stage::Starting) {
        return Some(Step::Retire(index));
    }
    if copies.len() < wanted {
        return Some(Step::Start);
    }

    let stays = |copy: &(Stage, bool)| copy.0 != Stage::Leaving;
    if copies.iter().filter(|copy| stays(copy)).count() > wanted {
        return outdated(Stage::Ready).or(copies.iter().rposition(stays)).map(Step::Retire);
    }
    let is_calm = may_go_on && copies.iter().all(|copy| copy.0 == Stage::Ready);
    if is_calm { outdated(Stage::Ready).map(Step::Retire) } else { None }
}

#[cfg(test)]
mod tests {
    use super::{Stage::*, *};

    #[test]
    fn a_copy_that_gets_no_calls_ends_before_its_successor_starts() {
        let next = |copies: &[_], may_go_on| next_in_background(copies, 2, may_go_on);
        assert_eq!(next(&[(Ready, true), (Ready, true)], true), Some(Step::Retire(0)));
        assert_eq!(next(&[(Leaving, true), (Ready, true)], true), None);
        assert_eq!(next(&[(Ready, true)], true), Some(Step::Start));
        assert_eq!(next(&[(Ready, true), (Starting, false)], true), None);
        assert_eq!(next(&[(Ready, true), (Ready, false)], false), None);
        assert_eq!(next(&[(Ready, true), (Ready, false)], true), Some(Step::Retire(0)));
        assert_eq!(next(&[(Ready, false); 3], true), Some(Step::Retire(2)));
    }

    #[test]
    fn copies_are_replaced_one_at_a_time_and_enough_are_always_ready() {
        for seed in 0..1_000 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let wanted = rng.usize(1..6);
            let mut copies = vec![(Ready, true); wanted];
            for round in 0..400 {
                while let Some(step) = next(&copies, wanted, false) {
                    match step {
                        Step::Start => copies.push((Starting, false)),
                        Step::Retire(index) => copies[index].0 = Leaving,
                    }
                }
                let count = |stage| copies.iter().filter(|copy| copy.0 == stage).count();
                assert!(
                    count(Ready) == wanted && count(Starting) <= 1 && copies.len() <= 2 * wanted,
                    "{copies:?}"
                );
                let index = rng.usize(..copies.len());
                match copies[index].0 {
                    _ if round < 50 && rng.u8(..4) == 0 => copies[index].1 = true,
                    Starting if round >= 50 || rng.bool() => copies[index].0 = Ready,
                    Starting | Leaving => _ = copies.remove(index),
                    Ready => {}
                }
            }
            assert_eq!(copies, vec![(Ready, false); wanted], "seed {seed}");
        }
    }

    #[test]
    fn if_fewer_are_wanted_the_newest_go_but_none_that_serves_before_one_that_starts() {
        assert_eq!(
            next(&[(Ready, false), (Starting, false), (Ready, false)], 1, false),
            Some(Step::Retire(1))
        );
        assert_eq!(
            next(&[(Ready, false), (Leaving, false), (Ready, false)], 1, false),
            Some(Step::Retire(2))
        );
        assert_eq!(next(&[(Ready, false), (Leaving, false), (Leaving, false)], 1, false), None);
    }

    #[test]
    fn copies_are_replaced_within_the_memory_and_at_most_one_is_missing() {
        for seed in 0..1_000 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let wanted = rng.usize(1..6);
            let room = wanted + rng.usize(..3);
            let mut copies = vec![(Ready, true); wanted];
            for _ in 0..400 {
                while let Some(step) = next(&copies, wanted, false) {
                    match (step, without_room(&copies, wanted)) {
                        (Step::Retire(index), _) => copies[index].0 = Leaving,
                        (Step::Start, _) if copies.len() < room => copies.push((Starting, false)),
                        (_, WithoutRoom::StopFirst(index) | WithoutRoom::Pause(index)) => {
                            copies[index].0 = Leaving
                        }
                        (_, WithoutRoom::Wait) => break,
                        (_, other) => panic!("{other:?} with {copies:?}"),
                    }
                }
                let ready = copies.iter().filter(|copy| copy.0 == Ready).count();
                assert!(ready >= wanted.min(room - 1), "seed {seed}: {copies:?}");

                let index = rng.usize(..copies.len());
                match copies[index].0 {
                    Starting => copies[index].0 = Ready,
                    Leaving => _ = copies.remove(index),
                    Ready => {}
                }
            }
            assert_eq!(copies, vec![(Ready, false); wanted], "seed {seed}");
        }
    }

    #[test]
    fn no_second_copy_is_stopped_for_a_replacement_that_does_not_start() {
        assert_eq!(without_room(&[(Ready, true), (Ready, true)], 3), WithoutRoom::Missing);
        assert_eq!(without_room(&[(Ready, true)], 2), WithoutRoom::Missing);
    }

    #[test]
    fn at_a_fixed_address_the_old_copy_ends_before_the_new_one_starts() {
        assert_eq!(next(&[(Ready, true)], 1, true), Some(Step::Retire(0)));
        assert_eq!(next(&[(Leaving, true)], 1, true), None);
        assert_eq!(next(&[], 1, true), Some(Step::Start));
    }
}
