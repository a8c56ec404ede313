use proptest::prelude::*;
use wardkeep_proto::error::Code;

use crate::{
    codes::{FATAL, UNANIMOUS},
    policy::HedgingLimits,
    race::{Decision::*, Outcome::*, verdict::same_answer, *},
};

const LOST: Outcome = Lost { never_sent: false };
const UNSENT: Outcome = Lost { never_sent: true };
const CUT: Outcome = Cut { is_node: false, is_silent: false };
const SILENT: Outcome = Cut { is_node: true, is_silent: true };
const BROKEN: Outcome = Broken { unprocessed: false };
const GOOD: Outcome = Good { answer: 0 };
const STEP: Duration = Duration::from_millis(10);

fn refused(code: Code) -> Outcome {
    Refused { code, pushback: None, unbegun: false }
}

fn pushed(pushback: Pushback) -> Outcome {
    Refused { code: Code::Unavailable, pushback: Some(pushback), unbegun: false }
}

fn all(width: usize) -> Rules {
    Rules { repeatable: true, first: width, ..Rules::once(FATAL) }
}

fn hedged(most: usize) -> Rules {
    Rules { repeatable: true, most, delay: Some(STEP), eager: true, ..Rules::once(FATAL) }
}

fn tied(most: usize) -> Rules {
    Rules { tied: Some(STEP * 10), ..hedged(most) }
}

fn quorum(equal: usize, of: usize) -> Rules {
    Rules { equal, ..all(of) }
}

/// A race whose members are numbers, from 0.
fn race(rules: Rules, members: usize) -> Race<usize> {
    alike(rules, members, members)
}

/// The same, but copies only go to the first `equals` members.
fn alike(rules: Rules, members: usize, equals: usize) -> Race<usize> {
    Race::new(rules, (0..members).collect(), equals)
}

fn ended(race: &mut Race<usize>, attempt: u32, outcome: Outcome) -> Decision {
    race.ended(STEP, attempt, outcome, false)
}

fn due(race: &mut Race<usize>, steps: u32) -> Decision {
    race.due(STEP * steps, true)
}

/// The members of these attempts.
fn members<const N: usize>(race: &Race<usize>, attempts: [u32; N]) -> [usize; N] {
    attempts.map(|attempt| *race.member(attempt))
}

#[test]
fn a_node_may_refuse_the_further_attempts_of_a_race_that_steps_down_but_no_vote() {
    let room_needed = |rules| {
        let mut race = race(rules, 3);
        race.begin();
        [1, 2, 3].map(|attempt| race.room_needed(attempt))
    };
    assert_eq!(room_needed(Rules { steps_down: true, ..all(3) }), [None, Some(0), Some(0)]);
    assert_eq!(room_needed(Rules { steps_down: true, ..quorum(2, 3) }), [None; 3]);
    assert_eq!(room_needed(all(3)), [None; 3]);
}

#[test]
fn a_race_starts_as_many_attempts_as_policy_and_members_allow() {
    assert_eq!(race(all(2), 3).begin(), Start(2));
    assert_eq!(race(all(3), 1).begin(), Start(1));
    assert_eq!(race(all(2), 0).begin(), GiveUp);
    assert_eq!(race(Rules { first: 3, ..Rules::once(FATAL) }, 3).begin(), Start(1));
    // Copies only go to members that are alike.
    assert_eq!(alike(all(3), 3, 2).begin(), Start(2));
}

#[test]
fn a_stream_that_stays_quiet_keeps_one_copy_at_a_healthy_member() {
    let mut race = race(Rules { quiet: Some(STEP * 100), ..hedged(2) }, 2);
    race.begin();
    assert_eq!((due(&mut race, 1), race.wake_at()), (Start(1), Some(STEP * 100)));
    let condition = |member: &usize| if *member == 0 { Condition::Unhealthy } else { Condition::Healthy };
    assert_eq!(
        race.step(
            STEP * 100,
            Event::Due,
            &mut hedges(0),
            &Stats::default(),
            condition,
            |_| Default::default()
        ),
        Withdraw(vec![1])
    );
    assert_eq!((race.running(), race.wake_at()), (1, None));
    assert_eq!((ended(&mut race, 2, LOST), members(&race, [3])), (Start(1), [0]));
}

fn observing(rules: Rules) -> Race<usize> {
    let mut race = race(Rules { observes: true, ..rules }, 3);
    assert_eq!(race.begin(), Start(1));
    race
}

fn step_when_all_are_well(race: &mut Race<usize>, event: Event) -> Decision {
    race.step(STEP, event, &mut hedges(10), &Stats::default(), |_| Condition::Healthy, |_| Default::default())
}

#[test]
fn an_observing_race_only_notes_its_hedge() {
    assert!(observing(all(3)).would_have.hedged);
    for rules in [hedged(3), tied(3)] {
        let mut race = observing(rules);
        assert!(!race.would_have.hedged);
        assert_eq!((step_when_all_are_well(&mut race, Event::Due), race.wake_at()), (Wait, None));
        assert_eq!(step_when_all_are_well(&mut race, Event::Ended(1, GOOD)), Deliver(1));
        assert!(race.would_have.hedged && !race.would_have.retried);
    }
}

#[test]
fn an_observing_race_moves_on_only_from_a_member_that_has_not_begun() {
    for (outcome, decision, would_retry) in [
        (UNSENT, Start(1), false),
        (LOST, GiveUp, true),
        (CUT, GiveUp, true),
        (BROKEN, GiveUp, true),
        (refused(Code::Internal), Deliver(1), true),
        (pushed(Pushback::After(STEP)), Deliver(1), true),
        (refused(Code::NotFound), Deliver(1), false),
    ] {
        let mut race = observing(hedged(3));
        assert_eq!(step_when_all_are_well(&mut race, Event::Ended(1, outcome)), decision, "{outcome:?}");
        assert_eq!(race.would_have.retried, would_retry, "{outcome:?}");
    }
}

#[test]
fn a_fast_error_waits_for_a_slow_success() {
    let mut race = race(all(2), 2);
    race.begin();
    assert_eq!(ended(&mut race, 1, refused(Code::Internal)), Wait);
    assert_eq!(ended(&mut race, 2, GOOD), Deliver(2));
}

#[test]
fn a_fatal_code_ends_the_race() {
    let mut race = race(all(2), 2);
    race.begin();
    assert_eq!(ended(&mut race, 2, refused(Code::InvalidArgument)), Deliver(2));
    assert_eq!(race.running(), 1);
}

#[test]
fn a_lost_attempt_is_replaced_while_members_are_left() {
    let mut race = alike(all(1), 3, 1);
    race.begin();
    assert_eq!(ended(&mut race, 1, LOST), Start(1));
    assert_eq!(ended(&mut race, 2, refused(Code::Unavailable)), Start(1));
    assert_eq!(ended(&mut race, 3, LOST), GiveUp);
}

#[test]
fn after_too_busy_another_member_is_asked_only_within_the_budget() {
    let mut full = race(all(2), 3);
    full.begin();
    assert_eq!(ended(&mut full, 1, refused(Code::ResourceExhausted)), Wait);
    for (allowed, decision) in [(true, Start(1)), (false, Deliver(1))] {
        let mut race = race(hedged(3), 3);
        race.begin();
        assert_eq!(ended(&mut race, 1, refused(Code::ResourceExhausted)), Wait);
        assert_eq!((race.is_replacement(), race.wake_at()), (false, Some(STEP)));
        assert_eq!(race.due(STEP, allowed), decision);
    }
    // With a service config that lists the code as not fatal, the next member is asked at once.
    let mut theirs = race(Rules { ours: false, ..hedged(3) }, 3);
    theirs.begin();
    assert_eq!(ended(&mut theirs, 1, refused(Code::ResourceExhausted)), Start(1));
}

#[test]
fn a_deliberate_answer_wins_unless_another_attempt_disagrees() {
    let mut alone = race(hedged(3), 3);
    alone.begin();
    assert_eq!(ended(&mut alone, 1, refused(Code::NotFound)), Deliver(1));
    let mut two = race(hedged(3), 3);
    two.begin();
    due(&mut two, 1);
    assert_eq!(ended(&mut two, 1, refused(Code::NotFound)), Wait);
    assert_eq!(ended(&mut two, 2, GOOD), Deliver(2));
    let mut theirs = race(Rules { ours: false, ..hedged(3) }, 3);
    theirs.begin();
    assert_eq!(ended(&mut theirs, 1, refused(Code::NotFound)), Start(1));
}

#[test]
fn a_call_that_must_not_be_repeated_moves_on_only_if_it_was_never_sent() {
    let mut once = race(Rules::once(FATAL), 3);
    assert_eq!(once.begin(), Start(1));
    assert_eq!(ended(&mut once, 1, UNSENT), Start(1));
    assert_eq!(ended(&mut once, 2, LOST), GiveUp);
    for (outcome, decision) in [(refused(Code::Unavailable), Deliver(1)), (BROKEN, GiveUp)] {
        let mut once = race(Rules::once(FATAL), 3);
        once.begin();
        assert_eq!(ended(&mut once, 1, outcome), decision);
    }
}

#[test]
fn the_same_deliberate_answer_from_all_members_wins() {
    let mut agreed = race(all(2), 2);
    agreed.begin();
    assert_eq!(ended(&mut agreed, 2, refused(Code::NotFound)), Wait);
    assert_eq!(ended(&mut agreed, 1, refused(Code::NotFound)), Deliver(2));
    let mut divided = race(all(2), 2);
    divided.begin();
    ended(&mut divided, 1, refused(Code::NotFound));
    assert_eq!(ended(&mut divided, 2, refused(Code::Internal)), GiveUp);
}

#[test]
fn a_hedge_is_sent_after_each_delay_up_to_the_maximum() {
    let mut race = race(hedged(3), 5);
    assert_eq!(race.begin(), Start(1));
    assert_eq!(race.wake_at(), Some(STEP));
    assert_eq!(race.due(STEP / 2, true), Wait);
    assert_eq!(due(&mut race, 1), Start(1));
    assert_eq!(race.wake_at(), Some(STEP * 2));
    assert_eq!(due(&mut race, 2), Start(1));
    assert_eq!(race.wake_at(), None);
    assert_eq!(due(&mut race, 3), Wait);
}

#[test]
fn a_hedge_that_the_budget_refuses_is_due_again_after_another_delay() {
    let mut race = race(hedged(2), 2);
    race.begin();
    assert_eq!(race.due(STEP, false), Wait);
    assert_eq!(race.wake_at(), Some(STEP * 2));
    assert_eq!(due(&mut race, 2), Start(1));
}

#[test]
fn a_failure_that_is_not_fatal_starts_the_next_copy_at_once_and_restarts_the_delay() {
    let mut race = race(hedged(3), 3);
    race.begin();
    assert_eq!(race.ended(STEP / 2, 1, refused(Code::Internal), false), Start(1));
    assert_eq!(race.wake_at(), Some(STEP + STEP / 2));
}

#[test]
fn pushback_delays_the_next_copy_or_stops_all_copies() {
    let mut later = race(hedged(3), 3);
    later.begin();
    assert_eq!(ended(&mut later, 1, pushed(Pushback::After(STEP * 4))), Wait);
    assert!(later.is_replacement());
    assert_eq!(later.wake_at(), Some(STEP * 5));
    assert_eq!(due(&mut later, 4), Wait);
    assert_eq!(due(&mut later, 5), Start(1));
    assert_eq!(later.wake_at(), Some(STEP * 6));
    let mut never = race(hedged(3), 3);
    never.begin();
    due(&mut never, 1);
    assert_eq!(ended(&mut never, 2, pushed(Pushback::Stop)), Wait);
    assert_eq!(never.wake_at(), None);
    assert_eq!(ended(&mut never, 1, refused(Code::Internal)), GiveUp);
}

#[test]
fn when_throttled_only_requests_that_were_never_sent_are_sent_again() {
    let mut race = race(hedged(3), 4);
    race.begin();
    assert_eq!(race.ended(STEP, 1, UNSENT, true), Start(1));
    assert_eq!(race.ended(STEP, 2, refused(Code::Internal), true), GiveUp);
}

#[test]
fn attempts_that_were_never_sent_do_not_count() {
    let mut race = race(hedged(2), 4);
    race.begin();
    assert_eq!(ended(&mut race, 1, UNSENT), Start(1));
    assert_eq!(ended(&mut race, 2, LOST), Start(1));
    assert_eq!(ended(&mut race, 3, LOST), GiveUp);
}

#[test]
fn a_call_is_repeated_a_few_times_when_its_connection_reaches_a_limit() {
    let mut race = race(all(1), 1);
    race.begin();
    for attempt in 1..=MAX_RESENDS {
        assert_eq!(ended(&mut race, attempt, BROKEN), Again(attempt));
        assert_eq!((race.running(), *race.member(attempt + 1)), (1, 0));
    }
    assert_eq!(ended(&mut race, MAX_RESENDS + 1, BROKEN), GiveUp);
}

#[test]
fn after_a_lost_connection_another_member_is_asked_or_else_the_same_one() {
    let mut race = alike(all(1), 2, 1);
    race.begin();
    assert_eq!(ended(&mut race, 1, CUT), Start(1));
    assert_eq!(ended(&mut race, 2, CUT), Again(2));
    assert_eq!(members(&race, [1, 2, 3]), [0, 1, 1]);
    assert_eq!(ended(&mut race, 3, CUT), GiveUp);
    let mut once = self::race(Rules::once(FATAL), 2);
    once.begin();
    assert_eq!(ended(&mut once, 1, CUT), GiveUp);
}

#[test]
fn when_one_member_has_begun_the_others_are_withdrawn() {
    let mut race = race(tied(3), 3);
    race.begin();
    due(&mut race, 1);
    due(&mut race, 2);
    assert_eq!(race.began(STEP * 2, 2), Withdraw(vec![1, 3]));
    assert_eq!(race.running(), 1);
    assert_eq!(race.wake_at(), Some(STEP * 12), "much later, in case it got stuck");
    assert_eq!(ended(&mut race, 2, GOOD), Deliver(2));
}

#[test]
fn when_two_have_begun_both_go_on() {
    let mut race = race(tied(2), 2);
    race.begin();
    due(&mut race, 1);
    assert_eq!(race.began(STEP, 1), Withdraw(vec![2]));
    let mut race = self::race(tied(3), 3);
    race.begin();
    race.began(STEP, 1);
    assert_eq!(due(&mut race, 11), Start(1));
    assert_eq!(race.began(STEP * 11, 2), Wait);
    assert_eq!(race.running(), 2);
}

#[test]
fn when_the_member_that_began_fails_the_withdrawn_ones_are_asked_again() {
    let mut race = race(tied(2), 2);
    race.begin();
    due(&mut race, 1);
    race.began(STEP, 1);
    assert_eq!(ended(&mut race, 1, LOST), Start(1));
    assert_eq!(ended(&mut race, 3, GOOD), Deliver(3));
}

#[test]
fn if_all_running_attempts_are_at_suspected_members_the_next_copy_is_due() {
    let mut race = race(hedged(2), 2);
    race.begin();
    assert_eq!(race.suspicion(STEP / 2, |_| Condition::Suspected), Wait);
    assert_eq!(race.wake_at(), Some(STEP / 2));
}

#[test]
fn a_quorum_is_reached_when_enough_answers_are_equal() {
    let mut race = race(quorum(2, 3), 3);
    assert_eq!(race.begin(), Start(3));
    assert_eq!(ended(&mut race, 3, Good { answer: 0 }), Wait);
    assert_eq!(ended(&mut race, 1, Good { answer: 1 }), Wait);
    assert_eq!(ended(&mut race, 2, Good { answer: 0 }), Deliver(3));
}

#[test]
fn a_quorum_that_has_become_impossible_is_given_up_at_once() {
    let mut race = race(quorum(3, 3), 3);
    race.begin();
    assert_eq!(ended(&mut race, 1, Good { answer: 0 }), Wait);
    assert_eq!(ended(&mut race, 2, Good { answer: 1 }), GiveUp);
}

#[test]
fn for_a_quorum_one_refusal_counts_as_one_answer() {
    let mut race = race(quorum(2, 3), 3);
    race.begin();
    assert_eq!(ended(&mut race, 1, refused(Code::InvalidArgument)), Wait);
    assert_eq!(ended(&mut race, 2, Good { answer: 0 }), Wait);
    assert_eq!(ended(&mut race, 3, refused(Code::InvalidArgument)), Deliver(1));
}

/// Budgets that allow this many hedges.
fn hedges(burst: u32) -> AttemptBudget {
    AttemptBudget::new(HedgingLimits::default().hedge_budget(0.0, burst), None)
}

#[test]
fn only_a_copy_that_replaces_one_at_an_unhealthy_member_needs_no_budget() {
    for (first, decision) in
        [(Condition::Healthy, Wait), (Condition::Suspected, Wait), (Condition::Unhealthy, Start(1))]
    {
        let mut race = race(hedged(2), 2);
        race.begin();
        let condition = |member: &usize| if *member == 0 { first } else { Condition::Healthy };
        assert_eq!(
            race.step(STEP, Event::Due, &mut hedges(0), &Stats::default(), condition, |_| Default::default()),
            decision,
            "{first:?}"
        );
    }
    // No attempt is running that could be at an unhealthy member.
    let mut busy = race(hedged(2), 2);
    busy.begin();
    ended(&mut busy, 1, refused(Code::ResourceExhausted));
    assert_eq!(
        busy.step(
            STEP,
            Event::Due,
            &mut hedges(0),
            &Stats::default(),
            |_| Condition::Healthy,
            |_| Default::default()
        ),
        Deliver(1)
    );
}

/// Looks at a call that has been at member 0 for 200 steps. Each other member has one free worker.
fn late_call(first: Condition, members: usize, budget: &mut AttemptBudget) -> (Decision, Race<usize>) {
    let mut race = race(Rules { is_adaptive: true, ..hedged(2) }, members);
    race.begin();
    let condition = |member: &usize| if *member == 0 { first } else { Condition::Healthy };
    let room = |member: &usize| Room { free: usize::from(*member != 0), ..Room::default() };
    (race.step(STEP * 200, Event::Due, budget, &Stats::default(), condition, room), race)
}

#[test]
fn a_call_at_a_suspected_member_needs_room_but_no_wait() {
    let mut budget = AttemptBudget::new(HedgingLimits::default(), None);
    budget.call_answered(hedged(2).call, STEP * 40, Duration::ZERO);
    assert_eq!(late_call(Condition::Healthy, 4, &mut budget).0, Wait);
    assert_eq!(late_call(Condition::Suspected, 2, &mut budget).0, Wait);
    assert_eq!(late_call(Condition::Suspected, 3, &mut budget).0, Start(1));
}

/// A budget whose method has had many answers after so many steps.
fn usually(steps: u32) -> AttemptBudget {
    let mut budget = AttemptBudget::new(HedgingLimits::default(), None);
    (0..50).for_each(|_| budget.call_answered(hedged(2).call, STEP * steps, Duration::ZERO));
    budget
}

#[test]
fn a_call_that_is_not_late_gets_no_hedge_whatever_is_said_of_its_member() {
    for first in [Condition::Suspected, Condition::OnProbation, Condition::Unhealthy] {
        assert_eq!(late_call(first, 4, &mut usually(200)).0, Wait, "{first:?}");
        assert_eq!(late_call(first, 4, &mut usually(120)).0, Start(1), "{first:?}");
    }
}

#[test]
fn only_a_very_late_call_gets_the_last_free_worker_but_one() {
    assert_eq!(late_call(Condition::Healthy, 4, &mut usually(70)).0, Start(1));
    assert_eq!(late_call(Condition::Healthy, 3, &mut usually(70)).0, Wait);
    assert_eq!(late_call(Condition::Healthy, 3, &mut usually(30)).0, Start(1));
}

/// Looks three times at a call that hangs. Its members have so many `free` workers. Returns the members of its attempts.
fn attempts_of_hanging_call(rules: Rules, free: &[usize]) -> Vec<usize> {
    let mut budget = usually(1);
    (0..3).for_each(|_| budget.hedges_of(rules.call).shorten());
    let mut race = race(Rules { is_adaptive: true, shares_members: true, ..rules }, free.len());
    race.begin();
    let room = |member: &usize| Room { free: free[*member], ..Room::default() };
    for steps in [200, 400, 800] {
        race.step(STEP * steps, Event::Due, &mut budget, &Stats::default(), |_| Condition::Healthy, room);
    }
    race.log.running.iter().map(|attempt| *race.member(*attempt)).collect()
}

#[test]
fn one_hedge_goes_to_the_same_member_if_no_other_has_room() {
    assert_eq!(attempts_of_hanging_call(hedged(2), &[8, 8]), [0, 1]);
    assert_eq!(attempts_of_hanging_call(hedged(2), &[8, 0]), [0, 0]);
    assert_eq!(attempts_of_hanging_call(hedged(4), &[8]), [0, 0]);
    assert_eq!(attempts_of_hanging_call(hedged(4), &[1]), [0], "no worker would stay free");
}

#[test]
fn attempts_that_race_get_one_hedge_if_all_are_late() {
    let racing = Rules { delay: Some(STEP), ..all(2) };
    assert_eq!(attempts_of_hanging_call(racing, &[8; 5]), [0, 1, 2]);
    assert_eq!(attempts_of_hanging_call(racing, &[0; 5]), [0, 1]);
}

#[test]
fn a_probe_that_finds_no_room_is_not_spent() {
    let call = hedged(2).call;
    let mut budget = usually(1);
    (0..2).for_each(|_| budget.hedge_failed(call, STEP));
    let (_, mut race) = late_call(Condition::Healthy, 4, &mut budget);
    assert!(budget.would_hedge_add_to_queue(call));

    race.no_room(STEP * 200, 2, &mut budget);
    assert!(!budget.would_hedge_add_to_queue(call));
}

#[test]
fn only_hedges_that_have_had_time_to_answer_are_a_sign_of_an_outage() {
    for (ends_at, is_outage) in [(205, false), (250, true)] {
        let mut budget = usually(10);
        let races = [(); 3].map(|()| late_call(Condition::Healthy, 4, &mut budget).1);
        for mut race in races {
            race.close_account(STEP * ends_at, None, &mut budget);
        }
        assert_eq!(budget.would_hedge_add_to_queue(hedged(2).call), is_outage, "{ends_at}");
    }
}

#[test]
fn the_wait_before_a_hedge_that_wins_does_not_lengthen_the_next() {
    let call = hedged(2).call;
    let mut budget = usually(10);
    let before = budget.hedges_of(call).late_after();
    (0..50).for_each(|_| budget.call_answered(call, STEP * 210, STEP * 200));
    assert_eq!(budget.hedges_of(call).late_after(), before);
}

#[test]
fn an_attempt_that_fails_at_its_deadline_is_not_repeated() {
    for (steps, decision) in [(90, Start(1)), (99, Deliver(1))] {
        let mut race = race(Rules { until: STEP * 100, ..hedged(2) }, 2);
        race.begin();
        let event = Event::Ended(1, refused(Code::Unavailable));
        let is_well = |_: &usize| Condition::Healthy;
        let decided =
            race.step(STEP * steps, event, &mut usually(1), &Stats::default(), is_well, |_| Room::default());
        assert_eq!(decided, decision);
    }
}

#[test]
fn a_call_at_a_suspected_member_looks_again_soon_if_it_lacks_only_room() {
    let mut budget = AttemptBudget::new(HedgingLimits::default(), None);
    assert_eq!(late_call(Condition::Healthy, 2, &mut budget).1.next, Some(STEP * 240));
    assert_eq!(late_call(Condition::Suspected, 2, &mut budget).1.next, Some(STEP * 204));
}

#[test]
fn a_copy_goes_to_a_healthy_member_first() {
    let mut race = race(hedged(2), 3);
    race.begin();
    let condition = |member: &usize| if *member == 1 { Condition::Suspected } else { Condition::Healthy };
    assert_eq!(
        race.step(STEP, Event::Due, &mut hedges(1), &Stats::default(), condition, |_| Default::default()),
        Start(1)
    );
    assert_eq!(members(&race, [1, 2]), [0, 2]);
}

#[test]
fn a_copy_that_is_withdrawn_before_its_work_began_returns_its_hedge() {
    let (mut race, mut budget, stats) = (race(tied(2), 2), hedges(1), Stats::default());
    race.begin();
    assert_eq!(
        race.step(STEP, Event::Due, &mut budget, &stats, |_| Condition::Healthy, |_| Default::default()),
        Start(1)
    );
    assert!(!budget.hedges.take(true));
    assert_eq!(
        race.step(STEP, Event::Began(1), &mut budget, &stats, |_| Condition::Healthy, |_| Default::default()),
        Withdraw(vec![2])
    );
    assert!(budget.hedges.take(true));
}

fn again(rules: Rules) -> Rules {
    Rules { rounds: 2, until: STEP * 40, ..rules }
}

#[test]
fn after_transient_failures_members_are_asked_again_after_growing_pauses() {
    let mut race = race(again(all(2)), 2);
    race.begin();
    let ended_at =
        |race: &mut Race<usize>, steps, attempt, outcome| race.ended(STEP * steps, attempt, outcome, false);
    assert_eq!(ended(&mut race, 1, UNSENT), Wait);
    assert_eq!(ended(&mut race, 2, refused(Code::Unavailable)), Wait);
    assert_eq!(race.wake_at(), Some(STEP + ROUND_DELAY));
    assert!(race.rounds.is_pausing);
    assert_eq!(due(&mut race, 6), Start(2));
    assert_eq!(members(&race, [3, 4]), members(&race, [1, 2]));
    assert_eq!(ended_at(&mut race, 6, 4, UNSENT), Wait);
    assert_eq!(ended_at(&mut race, 6, 3, UNSENT), Wait);
    assert_eq!(race.wake_at(), Some(STEP * 6 + ROUND_DELAY * 2));
    assert_eq!(due(&mut race, 16), Start(2));
    assert_eq!(members(&race, [5, 6]), members(&race, [4, 3]));
    assert_eq!(ended(&mut race, 5, UNSENT), Wait);
    assert_eq!(ended(&mut race, 6, UNSENT), GiveUp, "two rounds, and no more");
}

#[test]
fn a_permanent_failure_prevents_further_rounds() {
    let mut race = race(again(all(2)), 2);
    race.begin();
    assert_eq!(ended(&mut race, 1, UNSENT), Wait);
    assert_eq!(ended(&mut race, 2, refused(Code::Internal)), GiveUp);
}

#[test]
fn a_round_needs_budget_and_time_before_the_deadline() {
    let mut race = self::race(again(all(2)), 1);
    race.begin();
    ended(&mut race, 1, refused(Code::Unavailable));
    assert_eq!(race.due(STEP * 6, false), Deliver(1));
    let mut late = self::race(Rules { until: STEP + ROUND_DELAY, ..again(all(2)) }, 1);
    late.begin();
    assert_eq!(ended(&mut late, 1, refused(Code::Unavailable)), Deliver(1));
    let mut stopped = self::race(again(all(1)), 1);
    stopped.begin();
    assert_eq!(ended(&mut stopped, 1, pushed(Pushback::Stop)), Deliver(1));
    let mut delayed = self::race(again(all(1)), 1);
    delayed.begin();
    assert_eq!(ended(&mut delayed, 1, pushed(Pushback::After(STEP * 20))), Wait);
    assert_eq!(delayed.wake_at(), Some(STEP * 21));
}

#[test]
fn further_rounds_respect_the_maximum_of_the_policy() {
    let mut race = race(again(hedged(3)), 2);
    race.begin();
    assert_eq!(ended(&mut race, 1, refused(Code::Unavailable)), Start(1));
    assert_eq!(ended(&mut race, 2, refused(Code::Unavailable)), Wait);
    assert_eq!(due(&mut race, 6), Start(1));
    assert_eq!(members(&race, [3]), members(&race, [1]));
    assert_eq!(race.ended(STEP * 7, 3, refused(Code::Unavailable), false), GiveUp);
}

#[test]
fn a_call_that_must_not_be_repeated_moves_on_if_its_member_has_not_begun() {
    let unbegun = Refused { code: Code::Unavailable, pushback: None, unbegun: true };
    let mut once = race(again(Rules::once(FATAL)), 2);
    once.begin();
    assert_eq!(ended(&mut once, 1, unbegun), Start(1));
    assert_eq!(ended(&mut once, 2, unbegun), Wait);
    assert_eq!(due(&mut once, 6), Start(1));
    assert_eq!(members(&once, [3]), members(&once, [1]));
    // This member may have begun the work, so its answer is all that is known about the call.
    assert_eq!(ended(&mut once, 3, refused(Code::Unavailable)), Deliver(3));
}

#[test]
fn one_node_that_denies_a_call_does_not_end_it_but_two_do() {
    let denied = Refused { code: Code::Unauthenticated, pushback: None, unbegun: true };
    for second in [GOOD, denied] {
        let mut once = race(Rules::once(FATAL), 3);
        once.begin();
        assert_eq!([ended(&mut once, 1, denied), ended(&mut once, 2, second)], [Start(1), Deliver(2)]);
    }
}

#[test]
fn a_call_that_breaks_every_connection_is_sent_five_times_or_twice_if_servers_may_have_died() {
    for (broken, times) in [(BROKEN, 5), (CUT, 2)] {
        let mut race = race(Rules { rounds: 4, ..all(1) }, 3);
        let (mut decision, mut sent, mut now) = (race.begin(), 0, Duration::ZERO);
        while decision != GiveUp {
            now += STEP;
            if decision == Wait {
                now = race.wake_at().unwrap();
                decision = race.due(now, true);
                continue;
            }
            sent += 1;
            decision = race.ended(now, sent, broken, false);
        }
        assert_eq!(sent, times, "{broken:?}");
    }
}

#[test]
fn at_most_three_nodes_die_of_a_call_that_is_sent_to_three() {
    const DIED: Outcome = Cut { is_node: true, is_silent: false };
    let mut fatal = race(all(3), 5);
    fatal.begin();
    assert_eq!(ended(&mut fatal, 1, DIED), Wait);
    assert_eq!(ended(&mut fatal, 2, DIED), Wait);
    assert_eq!(ended(&mut fatal, 3, DIED), GiveUp);
    assert!(fatal.is_fatal());
    // Not even if an attempt has certainly not begun.
    for unbegun in [UNSENT, Broken { unprocessed: true }] {
        let mut fatal = race(all(3), 5);
        fatal.begin();
        assert_eq!([ended(&mut fatal, 1, DIED), ended(&mut fatal, 2, DIED)], [Wait, Wait]);
        assert_eq!(ended(&mut fatal, 3, unbegun), GiveUp);
    }
    // After a death, only one attempt runs at a time.
    let mut innocent = race(all(2), 5);
    innocent.begin();
    assert_eq!(ended(&mut innocent, 1, DIED), Wait);
    assert_eq!(ended(&mut innocent, 2, refused(Code::Unavailable)), Start(1));
    assert_eq!(ended(&mut innocent, 3, GOOD), Deliver(3));
}

#[test]
fn a_call_goes_to_the_third_node_if_two_machines_have_gone_silent() {
    let mut race = race(all(2), 3);
    race.begin();
    let decisions = [ended(&mut race, 1, SILENT), ended(&mut race, 2, SILENT)];
    assert!(decisions.contains(&Start(1)) && !race.is_fatal(), "{decisions:?}");
    assert_eq!(ended(&mut race, 3, GOOD), Deliver(3));
}

#[test]
fn any_number_of_hedged_calls_leave_two_silent_machines() {
    let (mut budget, stats) = (hedges(10), Stats::default());
    let mut races = Vec::from_iter((0..50).map(|_| race(hedged(2), 3)));
    for race in &mut races {
        race.begin();
        assert_eq!(due(race, 1), Start(1));
    }
    let mut fall_silent = |race: &mut Race<usize>, attempt| {
        let event = Event::Ended(attempt, SILENT);
        race.step(STEP * 2, event, &mut budget, &stats, |_| Condition::Healthy, |_| Default::default())
    };
    for race in &mut races {
        assert_eq!([fall_silent(race, 1), fall_silent(race, 2)], [Start(1), Wait]);
        assert_eq!(members(race, [1, 2, 3]), [0, 1, 2]);
    }
}

#[test]
fn a_hedged_call_that_two_nodes_have_lost_goes_to_no_third() {
    const DIED: Outcome = Cut { is_node: true, is_silent: false };
    let mut race = race(hedged(2), 3);
    race.begin();
    due(&mut race, 1);
    assert_eq!([ended(&mut race, 1, DIED), ended(&mut race, 2, DIED)], [Wait, GiveUp]);
}

#[test]
fn a_session_stays_if_its_member_only_ends_a_connection_and_moves_if_it_leaves() {
    const UNPROCESSED: Outcome = Broken { unprocessed: true };
    for rules in [Rules::once(FATAL), all(1)] {
        for second in [UNPROCESSED, UNSENT] {
            let mut race = race(Rules { session: Some(1), ..rules }, 2);
            race.begin();
            assert_eq!(ended(&mut race, 1, UNPROCESSED), Again(1));
            assert_eq!(ended(&mut race, 2, second), Start(1));
            assert_eq!(members(&race, [1, 2, 3]), [0, 0, 1]);
        }
    }
}

fn any_rules() -> impl Strategy<Value = Rules> {
    let shapes = (1usize..5, 1usize..6, any::<bool>(), any::<bool>(), 1usize..4);
    shapes.prop_flat_map(|(first, most, repeatable, eager, equal)| {
        prop_oneof![
            Just(Rules { first, repeatable, equal: equal.min(first), ..Rules::once(FATAL) }),
            Just(Rules { most, eager, ours: repeatable, rounds: 2, ..hedged(most) }),
            Just(Rules { first, repeatable, rounds: 3, ..Rules::once(FATAL) }),
            Just(Rules { most, eager, ..tied(most) }),
        ]
    })
}

fn any_outcome() -> impl Strategy<Value = Outcome> {
    let code = prop_oneof![
        Just(Code::Unavailable),
        Just(Code::Internal),
        Just(Code::InvalidArgument),
        Just(Code::NotFound),
        Just(Code::ResourceExhausted),
    ];
    let pushback = prop_oneof![
        6 => Just(None),
        1 => Just(Some(Pushback::Stop)),
        1 => Just(Some(Pushback::After(STEP * 3))),
    ];
    prop_oneof![
        2 => (0u32..2).prop_map(|answer| Good { answer }),
        4 => (code, pushback, any::<bool>()).prop_map(|(code, pushback, unbegun)| Refused { code, pushback, unbegun }),
        2 => any::<bool>().prop_map(|never_sent| Lost { never_sent }),
        1 => any::<bool>().prop_map(|unprocessed| Broken { unprocessed }),
        1 => any::<(bool, bool)>().prop_map(|(is_node, is_silent)| Cut { is_node, is_silent }),
        1 => Just(Unfit),
    ]
}

#[derive(Clone, Debug)]
enum Move {
    End(prop::sample::Index, Outcome, bool),
    Begin(prop::sample::Index),
    Suspect,
    Due(bool),
}

fn any_move() -> impl Strategy<Value = Move> {
    prop_oneof![
        4 => (any::<prop::sample::Index>(), any_outcome(), any::<bool>()).prop_map(|(i, o, t)| Move::End(i, o, t)),
        1 => any::<prop::sample::Index>().prop_map(Move::Begin),
        1 => Just(Move::Suspect),
        2 => any::<bool>().prop_map(Move::Due),
    ]
}

proptest! {
    /// For any sequence of events, the counts are right, only a valid reply is delivered, and the race ends.
    #[test]
    fn any_sequence_of_events_keeps_the_rules(
        rules in any_rules(),
        members in 1usize..6,
        moves in prop::collection::vec(any_move(), 1..60),
    ) {
        let mut race = self::race(rules, members);
        let (mut running, mut ends, mut counted, mut started) = (Vec::new(), Vec::new(), 0, 0u32);
        let mut decision = race.begin();
        let mut now = Duration::ZERO;
        let mut moves = moves.into_iter();
        loop {
            match decision {
                Start(n) => for _ in 0..n {
                    started += 1;
                    counted += 1;
                    running.push(started);
                },
                Again(_) => { started += 1; running.push(started); }
                Withdraw(these) => {
                    prop_assert!(rules.tied.is_some());
                    prop_assert!(these.len() < running.len(), "one at least goes on");
                    counted -= these.len();
                    running.retain(|r| !these.contains(r));
                }
                Deliver(n) => {
                    let outcome = ends.iter().find(|(m, _)| *m == n).map(|(_, o)| *o).unwrap();
                    let like = ends.iter().filter(|(_, o)| same_answer(o, &outcome)).count();
                    match outcome {
                        Good { .. } => prop_assert!(like >= rules.equal),
                        Refused { code, .. } if rules.equal > 1 => prop_assert!(
                            like >= rules.equal && (FATAL.contains(code) || UNANIMOUS.contains(code))),
                        Refused { code, .. } => prop_assert!(
                            FATAL.contains(code) || ends.len() == 1 || !rules.repeatable
                                || (UNANIMOUS.contains(code) && like == ends.len())),
                        _ => prop_assert!(false, "no reply to deliver"),
                    }
                    return Ok(());
                }
                GiveUp => {
                    let best = ends.iter().filter(|(_, o)| matches!(o, Good { .. })).count();
                    prop_assert!(best == 0 || rules.equal > 1, "a good answer is never thrown away");
                    return Ok(());
                }
                Wait => {}
            }
            prop_assert_eq!(race.running(), running.len());
            let mut asked: Vec<usize> = running.iter().map(|attempt| *race.member(*attempt)).collect();
            asked.sort_unstable();
            asked.dedup();
            prop_assert_eq!(asked.len(), running.len(), "no member has two attempts at a time");
            prop_assert!(counted <= rules.most);
            if !rules.repeatable { prop_assert!(running.len() <= 1); }
            prop_assert!(!running.is_empty() || race.wake_at().is_some(), "a race that waits has something to wait for");
            now += STEP;
            let Some(next) = moves.next() else { break };
            decision = match next {
                Move::End(i, outcome, throttled) if !running.is_empty() => {
                    let attempt = running.remove(i.index(running.len()));
                    ends.push((attempt, outcome));
                    if !outcome.uses_an_attempt() { counted = counted.saturating_sub(1); }
                    race.ended(now, attempt, outcome, throttled)
                }
                Move::Begin(i) if !running.is_empty() => race.began(now, running[i.index(running.len())]),
                Move::Suspect => race.suspicion(now, |_| Condition::Suspected),
                Move::Due(allowed) => race.due(now, allowed),
                _ => race.due(now, true),
            };
        }
    }
}
