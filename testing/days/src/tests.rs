//! Short days, each with one thing that a balancer can get wrong.

use std::time::Duration;

use wardkeep_measure::days::{
    Capacity, Day, Habits, Hang, Order, Protocol, Request, Route, Servers, Trouble,
};

use crate::{control::Control, habits, pair, score::Score, way::Way};

const MS: Duration = Duration::from_millis(1);

/// So many requests: the first at this millisecond, and one after each gap, each with this cost.
fn flow(route: Route, count: u32, [first, gap, cost]: [u32; 3]) -> Vec<Request> {
    let order = Order::new(route, MS * cost);
    (0..count).map(|n| Request { at: MS * (first + n * gap), order, deadline: None }).collect()
}

fn day(copies: usize, capacity: Capacity, flows: &[Vec<Request>]) -> Day {
    let servers =
        Servers { protocol: Protocol::Http, copies, capacity, can_cancel: false, has_free_checks: false };
    let mut requests = flows.concat();
    requests.sort_by_key(|request| request.at);
    Day { requests, ..Day::new(servers) }
}

fn with_deadlines(mut day: Day, seed: u64) -> Day {
    day.add_deadlines(seed, &Control::YESTERDAY.play(&day).unwrap().replies);
    day
}

fn without_habits(seed: u64) -> Day {
    with_deadlines(Day::generate(seed), seed)
}

fn compare(number: u64, day: &Day, way: Way) -> crate::Result<Score> {
    Ok(Score::new(number, day, way.play(day)?, &Control::PLAIN.play(day)?))
}

/// For both protocols, through `up` and the proxy.
fn assert_harmless(mut day: Day, holds: impl Fn(&Score) -> bool) {
    for protocol in [Protocol::Http, Protocol::Grpc] {
        day.servers.protocol = protocol;
        for way in [Way::Up, Way::Proxy] {
            let score = compare(0, &day, way).unwrap();
            assert!(!score.does_harm() && holds(&score), "{way:?}, {score}");
        }
    }
}

/// A generated day with its habits.
fn assert_day_is_harmless(seed: u64, way: Way) {
    let mut day = Day::generate(seed);
    habits::add(&mut day, seed);
    let score = compare(seed, &with_deadlines(day, seed), way).unwrap();
    assert!(!score.does_harm(), "{score}");
}

/// The calm day that `cargo days` plays for this seed.
fn assert_calm_day_is_no_worse(seed: u64, way: Way) {
    let day = with_deadlines(pair::day_without_deadlines(seed), seed);
    let score = compare(seed, &day, way).unwrap();
    assert!(!score.does_harm() && !score.is_worse(), "{score}");
}

#[test]
fn a_long_report_is_not_hedged_onto_the_last_worker_and_is_no_alarm() {
    let flows = [flow(Route::Page, 80, [0, 333, 10]), flow(Route::Report, 1, [3_100, 0, 22_000])];
    assert_harmless(day(2, Capacity::Workers(1), &flows), |it| it.extra_attempts == 0 && it.mean < 1.01);
}

#[test]
fn a_route_of_long_reports_wastes_at_most_its_first_hedge() {
    let flows = [flow(Route::Page, 100, [0, 500, 20]), flow(Route::Report, 5, [3_100, 9_000, 5_000])];
    assert_harmless(day(4, Capacity::Workers(1), &flows), |it| it.extra_attempts <= 1 && it.mean < 1.01);
}

#[test]
fn two_quiet_copies_with_several_workers_hedge_the_attempts_that_hang() {
    let mut day = day(2, Capacity::Unlimited, &[flow(Route::Page, 120, [0, 500, 150])]);
    assert_harmless(day.clone(), |it| it.extra_work < 0.02);
    for (id, request) in (0..).zip(day.requests.iter_mut().skip(11).step_by(12)) {
        request.order.hang = Some(Hang { id, lasts: MS * 10_000 });
    }
    assert_harmless(day, |it| it.mean < 0.5);
}

#[test]
fn hiccups_in_a_row_do_not_keep_hedges_from_a_healthy_copy_for_long() {
    let mut day = day(2, Capacity::Workers(32), &[flow(Route::Page, 2_000, [0, 8, 5])]);
    day.is_declared = true;
    for (id, request) in day.requests.iter_mut().enumerate() {
        if id % 23 == 0 || (200..206).contains(&(id % 400)) {
            request.order.hang = Some(Hang { id, lasts: MS * 200 });
        }
    }
    let score = compare(0, &day, Way::Up).unwrap();
    assert!(!score.does_harm() && score.p99 < 0.5, "{score}");
}

#[test]
fn a_long_request_among_unlike_ones_gets_one_hedge_and_not_one_at_each_copy() {
    let flows = [
        flow(Route::Page, 90, [0, 300, 5]),
        flow(Route::Page, 10, [100, 3_000, 12]),
        flow(Route::Page, 1, [31_000, 0, 2_000]),
        flow(Route::Page, 1, [34_000, 0, 5]),
    ];
    assert_harmless(day(4, Capacity::Unlimited, &flows), |it| it.extra_work < 1.0);
}

#[test]
fn after_two_missed_deadlines_hedges_come_in_time() {
    let mut day = day(2, Capacity::Unlimited, &[flow(Route::Page, 120, [0, 500, 100])]);
    day.requests.iter_mut().for_each(|request| request.deadline = Some(MS * 300));
    for (id, request) in (0..).zip(day.requests.iter_mut().skip(11).step_by(12)) {
        request.order.hang = Some(Hang { id, lasts: MS * 10_000 });
    }
    assert_harmless(day, |it| it.missed <= 2 && it.missed_by_control == 10);
}

#[test]
fn pages_that_wait_behind_several_reports_are_no_alarm() {
    let flows = [flow(Route::Page, 50, [0, 1_000, 10]), flow(Route::Report, 2, [30_100, 1, 40_000])];
    assert_harmless(day(1, Capacity::Workers(1), &flows), |it| it.alarm.is_none());
}

#[test]
fn a_burst_waits_and_is_no_alarm() {
    let flows = [flow(Route::Page, 60, [0, 100, 100]), flow(Route::Page, 200, [6_000, 5, 100])];
    assert_harmless(day(2, Capacity::Workers(1), &flows), |it| !it.is_worse());
}

#[test]
fn pages_wait_for_a_declared_worker_that_has_a_long_report() {
    let flows = [flow(Route::Page, 15, [0, 1_000, 10]), flow(Route::Report, 1, [3_100, 0, 20_000])];
    let day = Day { is_declared: true, ..day(1, Capacity::Workers(1), &flows) };
    assert_harmless(day, |it| it.mean < 1.01);
}

#[test]
fn long_polls_hold_up_no_page() {
    let flows = [flow(Route::Page, 150, [0, 66, 10]), flow(Route::Poll, 150, [3_000, 10, 8_000])];
    assert_harmless(day(3, Capacity::Unlimited, &flows), |it| it.mean < 1.01);
}

#[test]
fn a_copy_that_streams_tokens_is_busy() {
    let flows = [flow(Route::Chat, 1, [0, 0, 8_000]), flow(Route::Chat, 9, [2_500, 500, 400])];
    assert_harmless(day(3, Capacity::Workers(1), &flows), |it| it.mean < 1.01);
}

#[test]
fn with_declared_workers_no_request_waits_behind_a_long_one() {
    let flows = [flow(Route::Write, 1, [0, 0, 5_000]), flow(Route::Write, 30, [1, 1, 50])];
    let day = Day { is_declared: true, ..day(3, Capacity::Workers(1), &flows) };
    assert_harmless(day, |it| it.mean < 1.01);
}

#[test]
fn requests_at_a_copy_that_pauses_are_hedged() {
    let mut day = day(4, Capacity::Workers(1), &[flow(Route::Page, 100, [0, 120, 20])]);
    day.trouble = Some(Trouble::Pauses { lasts: MS * 2_000, every: MS * 6_000 });
    assert_harmless(day, |it| it.p99 < 0.2);
}

#[test]
fn a_few_missed_deadlines_take_no_member_out_of_service() {
    for seed in [200_227, 800_289] {
        let score = compare(seed, &without_habits(seed), Way::Proxy).unwrap();
        assert!(!score.is_worse() && score.missed < score.missed_by_control * 3, "{score}");
    }
}

#[test]
fn a_member_whose_check_has_waited_behind_a_request_gets_the_next_one() {
    let score = compare(0, &without_habits(600_576), Way::Proxy).unwrap();
    assert!(score.mean < 1.02, "{score}");
}

#[test]
fn a_request_takes_a_free_copy_that_long_requests_have_made_look_slow() {
    assert_calm_day_is_no_worse(10_024, Way::Up);
    assert_calm_day_is_no_worse(10_024, Way::Proxy);
}

#[test]
fn requests_with_a_heavy_tail_get_few_hedges() {
    for seed in [600_243, 600_392] {
        let score = compare(seed, &without_habits(seed), Way::Proxy).unwrap();
        assert!(!score.is_worse(), "{score}");
    }
}

#[test]
#[ignore = "slow; `.ci/run long` runs it"]
fn generated_days_are_no_worse_than_behind_the_control() {
    // On these, long requests or a burst can make a healthy copy look slow.
    for (seed, way) in
        [(28, Way::Proxy), (37, Way::Up), (45, Way::Up), (100_115, Way::Up), (1_000_847, Way::Up)]
    {
        let score = compare(seed, &without_habits(seed), way).unwrap();
        assert!(!score.does_harm() && !score.is_worse(), "{way:?}, {score}");
    }
}

#[test]
fn copies_that_exit_after_good_work_and_load_slowly_lose_nothing_and_are_no_alarm() {
    let flows = [flow(Route::Page, 100, [0, 400, 10]), flow(Route::Write, 10, [50, 3_000, 4_000])];
    let habits = Habits { loads_for: MS * 6_000, recycles_after: Some(MS * 4_000), ..Habits::default() };
    assert_harmless(Day { habits, ..day(3, Capacity::Unlimited, &flows) }, |it| !it.is_worse());
}

#[test]
fn a_copy_that_has_closed_its_port_to_finish_a_long_write_is_not_replaced() {
    assert_calm_day_is_no_worse(626, Way::Up);
}

#[test]
fn a_copy_with_old_long_polls_is_not_replaced_when_its_sibling_restarts() {
    for seed in [9_000_016, 9_000_240] {
        assert_calm_day_is_no_worse(seed, Way::Up);
    }
}

#[test]
fn a_long_write_at_a_copy_with_one_thread_is_finished() {
    let flows = [flow(Route::Page, 60, [0, 500, 10]), flow(Route::Write, 1, [2_100, 0, 25_000])];
    let habits = Habits { has_one_thread: true, ..Habits::default() };
    assert_harmless(Day { habits, ..day(3, Capacity::Workers(1), &flows) }, |it| !it.is_worse());
}

#[test]
fn a_page_that_leaves_a_copy_with_a_long_write_is_no_alarm() {
    assert_day_is_harmless(2_000_038, Way::Up);
}

#[test]
fn a_copy_with_one_thread_is_not_restarted_while_it_works_on_a_cancelled_hedge() {
    assert_day_is_harmless(1_431, Way::Up);
}

#[test]
fn a_stream_waits_for_the_only_member_while_that_goes_from_one_long_call_to_the_next() {
    assert_day_is_harmless(1_483, Way::Proxy);
}

#[test]
fn a_stream_from_a_member_with_one_thread_is_a_sign_of_life() {
    assert_calm_day_is_no_worse(6_019, Way::Proxy);
}

#[test]
fn a_copy_that_works_on_a_third_attempt_is_no_alarm() {
    assert_calm_day_is_no_worse(6_051, Way::Up);
}

#[test]
fn hedges_leave_a_connection_free_in_a_pool_that_all_copies_share() {
    for seed in [6_219, 8_000_419] {
        assert_calm_day_is_no_worse(seed, Way::Proxy);
    }
}

#[test]
fn a_slow_copy_is_avoided_although_long_polls_are_open() {
    let flows = [flow(Route::Page, 150, [0, 400, 10]), flow(Route::Poll, 30, [100, 2_000, 20_000])];
    let trouble = Some(Trouble::Slow { from: MS * 10_000, times: 30 });
    let day = Day { trouble, ..day(2, Capacity::Unlimited, &flows) };
    let replies = Way::Up.play(&day).unwrap().replies;
    let pages = day.requests.iter().zip(&replies).filter(|(it, _)| it.order.route == Route::Page);
    let slow = pages.filter(|(_, reply)| reply.took > MS * 150).count();
    assert!(slow <= 5, "{slow} pages were slow");
}

#[test]
fn a_long_report_at_a_copy_with_one_thread_is_not_begun_anew() {
    let flows = [flow(Route::Page, 120, [0, 500, 10]), flow(Route::Report, 1, [2_100, 0, 30_000])];
    let habits = Habits { has_one_thread: true, ..Habits::default() };
    assert_harmless(Day { habits, ..day(5, Capacity::Workers(1), &flows) }, |it| !it.is_worse());
}

#[test]
fn token_streams_behind_a_long_write_are_finished() {
    let flows = [flow(Route::Write, 1, [100, 0, 20_000]), flow(Route::Chat, 3, [200, 100, 100])];
    let habits = Habits { has_one_thread: true, ..Habits::default() };
    assert_harmless(Day { habits, ..day(1, Capacity::Workers(1), &flows) }, |it| !it.is_worse());
}

#[test]
fn sessions_wait_for_their_copy_while_it_has_a_long_write() {
    let flows = [flow(Route::Page, 150, [0, 200, 10]), flow(Route::Write, 1, [9_100, 0, 15_000])];
    let habits = Habits { has_sessions: true, ..Habits::default() };
    let day = Day { habits, ..day(3, Capacity::Workers(1), &flows) };
    for way in [Way::Up, Way::Proxy] {
        let score = compare(0, &day, way).unwrap();
        assert!(!score.does_harm() && score.p99 > 0.5, "{way:?}, {score}");
    }
}
