use std::time::Duration;

use chrono::{TimeDelta, Utc};
use wardkeep_proto::{duration, timestamp, v1};

use super::Diagnosis;
use crate::examples::{
    Calls::{self, Fail, Late, Long, Refused, Slow, Well},
    dependencies, fleet, program, results, service,
};

fn with_state(mut ward: v1::Ward, state: v1::WardState) -> v1::Ward {
    ward.set_state(state);
    ward
}

fn through_proxy(mut fleet: v1::Fleet, calls: &[(&str, Calls)]) -> v1::Fleet {
    fleet.proxies.push(v1::Proxy { dependencies: dependencies(calls), ..Default::default() });
    fleet
}

/// For each alarm: its cause, and the services that it affects.
fn alarms(fleet: &v1::Fleet) -> Vec<String> {
    let diagnosis = Diagnosis::of(fleet);
    for problem in &diagnosis.findings.problems {
        let lists = |it: &super::Alarm| {
            it.finding == *problem || it.also.contains(problem) || it.follows.contains(problem)
        };
        assert!(diagnosis.alarms.iter().any(lists), "{problem:?} is in no alarm");
    }
    let line = |it: super::Alarm| {
        format!("{} {}: {}", it.finding.subject.name(), it.finding.kind, it.affected.join(" "))
    };
    diagnosis.alarms.into_iter().map(line).collect()
}

fn shop(front: Calls, cart: Calls, stock: Calls) -> v1::Fleet {
    fleet([
        service("cart", cart, &[("stock", stock)]),
        service("front", front, &[("cart", cart)]),
        service("stock", stock, &[]),
    ])
}

#[test]
fn the_last_tier_that_fails_is_the_one_alarm() {
    let fleet = shop(Fail(100), Fail(100), Fail(100));
    assert_eq!(alarms(&fleet), ["stock failing: cart front"]);
    let diagnosis = Diagnosis::of(&fleet);
    assert_eq!(diagnosis.alarms[0].consequence.as_deref(), Some("cart and front fail, too"));
    assert_eq!(diagnosis.findings.problems.len(), 3);
    assert_eq!([0, 2].map(|it| diagnosis.role(it).unwrap()), ["waits for stock", "the cause: stock says no"]);
}

#[test]
fn a_service_whose_dependencies_answer_well_is_the_cause_itself() {
    assert_eq!(alarms(&shop(Fail(100), Fail(100), Well)), ["cart failing: front"]);
    assert_eq!(alarms(&shop(Late, Slow, Well)), ["cart slower: front"]);
    assert_eq!(alarms(&shop(Fail(100), Fail(100), Long)), ["cart failing: front"]);
}

#[test]
fn a_service_that_stalls_does_not_blame_a_dependency_that_is_a_little_slow() {
    let mut fleet = shop(Well, Late, Slow);
    let edge = fleet.wards[0].dependencies.as_mut().unwrap().methods[0].results.as_mut().unwrap();
    let (slow_p50, slow_for) = (Some(duration(Duration::from_millis(150))), edge.slow_for);
    *edge = v1::CallResults { slow_p50, slow_for, ..results("stock", Well) };
    assert_eq!(alarms(&fleet), ["stock slower: cart"]);
    (fleet.wards[0].stalled_at, fleet.wards[0].recent_restarts) = (fleet.at, 1);
    assert_eq!(alarms(&fleet), ["cart failing: "]);
}

#[test]
fn two_causes_are_two_alarms() {
    assert_eq!(alarms(&shop(Fail(100), Fail(100), Fail(15))), ["cart failing: front", "stock failing: "]);
    let both = [("cart", Fail(100)), ("stock", Fail(100))];
    let fleet = fleet([
        service("front", Fail(100), &both),
        service("cart", Fail(100), &[]),
        service("stock", Fail(100), &[]),
    ]);
    assert_eq!(alarms(&fleet), ["cart failing: front", "stock failing: front"]);
}

#[test]
fn a_dependency_that_its_caller_has_done_without_is_not_blamed_later() {
    let mut fleet = shop(Well, Fail(100), Fail(100));
    let edge = fleet.wards[0].dependencies.as_mut().unwrap().methods[0].results.as_mut().unwrap();
    edge.failing_since = Some(timestamp(Utc::now() - TimeDelta::hours(1)));
    assert_eq!(alarms(&fleet), ["cart failing: ", "stock failing: "]);
}

#[test]
fn a_slow_service_is_named_when_callers_suffer_and_is_a_notice_otherwise() {
    assert_eq!(alarms(&shop(Late, Slow, Slow)), ["stock slower: cart front"]);
    assert_eq!(alarms(&shop(Slow, Slow, Slow)), ["stock slower: cart front"]);
    assert_eq!(
        alarms(&shop(Late, Long, Long)),
        ["stock slower: cart front"],
        "it has been slow from its start"
    );
    let in_background = shop(Well, Well, Slow);
    assert!(alarms(&in_background).is_empty());
    assert!(
        Diagnosis::of(&in_background).findings.notices[0]
            .text
            .starts_with("stock has become slow: Get takes 2.0s")
    );
}

#[test]
fn users_who_wait_raise_an_alarm_only_if_they_give_up_or_it_lasts() {
    let alarms_after = |change: fn(&mut v1::CallResults)| {
        let mut fleet = through_proxy(shop(Slow, Well, Well), &[("front", Slow)]);
        change(fleet.proxies[0].dependencies.as_mut().unwrap().methods[0].results.as_mut().unwrap());
        alarms(&fleet)
    };
    assert!(alarms_after(|_| {}).is_empty());
    assert_eq!(
        alarms_after(|calls| calls.slow_for = Some(duration(Duration::from_secs(301)))),
        ["front slower: "]
    );
    let give_up = |calls: &mut v1::CallResults| {
        calls.cancelled = 100;
        calls.cancelled_per_second = calls.per_second * 2.0;
    };
    assert_eq!(alarms_after(give_up), ["front slower: "]);
}

#[test]
fn a_burst_that_passes_through_all_tiers_is_a_notice() {
    let mut fleet = shop(Slow, Slow, Slow);
    for call in fleet.wards.iter_mut().flat_map(|ward| &mut ward.dependencies.as_mut().unwrap().methods) {
        call.results.as_mut().unwrap().is_burst = true;
    }
    assert!(alarms(&fleet).is_empty());
    assert_eq!(Diagnosis::of(&fleet).findings.notices.len(), 3);
}

#[test]
fn a_service_that_refuses_or_hangs_is_named_although_it_counts_no_failure() {
    let refuses = fleet([service("cart", Fail(100), &[("stock", Refused)]), service("stock", Well, &[])]);
    assert_eq!(alarms(&refuses), ["stock refuses: cart"]);
    let mut hangs = shop(Well, Well, Well);
    for call in hangs.wards.iter_mut().flat_map(|ward| &mut ward.dependencies.as_mut().unwrap().methods) {
        (call.hangs, call.waiting, call.longest_wait) = (true, 40, Some(duration(Duration::from_secs(4))));
    }
    assert_eq!(alarms(&hangs), ["stock hangs: cart"]);
}

#[test]
fn users_who_wait_behind_long_requests_are_an_alarm_once_nothing_is_answered_for_a_minute() {
    let seconds = |seconds| Some(duration(Duration::from_secs(seconds)));
    for (since_answer, expected) in [(seconds(20), 0), (seconds(61), 1), (None, 1)] {
        let mut fleet = through_proxy(shop(Well, Well, Well), &[("front", Well)]);
        let call = &mut fleet.proxies[0].dependencies.as_mut().unwrap().methods[0];
        call.results.as_mut().unwrap().per_second = 0.0;
        call.hangs = true;
        call.waiting = 6;
        call.longest_wait = seconds(70);
        call.since_answer = since_answer;
        assert_eq!(alarms(&fleet).len(), expected, "{since_answer:?}");
    }
}

#[test]
fn a_database_that_is_a_ward_can_be_the_cause() {
    let stopped = v1::Ward { held: true, ..with_state(program("db"), v1::WardState::Stopped) };
    for (db, alarm) in [
        (with_state(program("db"), v1::WardState::Backoff), "n/db ward_down: stock cart front"),
        (stopped, "db needed: stock cart front"),
        (program("db"), "stock failing: cart front"),
        (with_state(program("db"), v1::WardState::Stopped), "stock failing: cart front"),
    ] {
        let mut fleet = shop(Fail(100), Fail(100), Fail(100));
        fleet.wards[2].spec.as_mut().unwrap().after = vec!["db".into()];
        fleet.wards.push(db);
        assert_eq!(alarms(&fleet), [alarm]);
    }
}

#[test]
fn a_group_that_gave_up_is_one_alarm_about_the_member_that_failed() {
    let member = |name, failed| {
        let mut ward = v1::Ward { failed, ..with_state(program(name), v1::WardState::Quarantined) };
        ward.spec.as_mut().unwrap().group = "app".into();
        ward
    };
    let mut fleet = fleet([member("cache", false), member("web", true), member("worker", false)]);
    let spec = Some(v1::GroupSpec { name: "app".into(), ..Default::default() });
    let members = ["n/cache", "n/web", "n/worker"].map(String::from).into();
    fleet.groups.push(v1::Group { spec, members, gave_up: true, ..Default::default() });
    assert_eq!(alarms(&fleet), ["n/web ward_gave_up: cache worker"]);
}

#[test]
fn a_node_that_is_lost_is_the_cause_for_the_callers_of_its_services() {
    let mut fleet = shop(Fail(100), Fail(100), Fail(100));
    fleet.wards[2] =
        v1::Ward { node: "lost".into(), ..with_state(service("stock", Well, &[]), v1::WardState::Unknown) };
    fleet.nodes.push(v1::Node {
        info: Some(v1::NodeInfo { name: "lost".into(), ..Default::default() }),
        ..Default::default()
    });
    assert_eq!(alarms(&fleet), ["lost node_down: cart front"]);
}

#[test]
fn a_cycle_has_one_cause_which_is_the_service_with_failures_of_its_own() {
    let mut fleet = fleet([
        service("a", Fail(100), &[("b", Fail(100))]),
        service("b", Fail(100), &[("a", Fail(100)), ("b", Fail(100))]),
    ]);
    fleet.wards[0].results.as_mut().unwrap().all.as_mut().unwrap().excused_total = 100;
    assert_eq!(alarms(&fleet), ["b failing: a"]);
}

#[test]
fn callers_of_a_proxy_that_fail_are_a_problem_unless_the_service_may_fail_so_often() {
    let unreachable = through_proxy(shop(Well, Well, Well), &[("front", Fail(100))]);
    assert_eq!(alarms(&unreachable), ["front fails_callers: "]);
    let mut tolerant = unreachable.clone();
    tolerant.wards[1].spec.as_mut().unwrap().max_failure_rate = Some(1.0);
    assert!(alarms(&tolerant).is_empty());
    assert!(alarms(&through_proxy(shop(Well, Well, Well), &[("front", Fail(30))])).is_empty(), "it is over");
}

/// So many of 100 callers of a ward give up after 2 s.
fn with_callers_giving_up(mut fleet: v1::Fleet, ward: &str, abandoned: u64) -> v1::Fleet {
    let abandoned_after = Some(duration(Duration::from_secs(2)));
    let lost = v1::LostRequests {
        ward: ward.to_owned(),
        requests: 100,
        abandoned,
        abandoned_after,
        ..Default::default()
    };
    fleet.proxies.push(v1::Proxy { lost: vec![lost], ..Default::default() });
    fleet
}

#[test]
fn lost_requests_are_an_alarm_beyond_the_rate_that_a_ward_may_fail() {
    assert!(alarms(&with_callers_giving_up(shop(Well, Well, Well), "front", 5)).is_empty());
    let mut fleet = with_callers_giving_up(shop(Well, Well, Well), "front", 30);
    assert_eq!(alarms(&fleet), ["front loses_requests: "]);
    fleet.wards[1].spec.as_mut().unwrap().max_failure_rate = Some(0.5);
    assert!(alarms(&fleet).is_empty());
}

#[test]
fn lost_requests_lead_to_their_cause_and_add_no_alarm_to_it() {
    assert_eq!(
        alarms(&with_callers_giving_up(shop(Well, Long, Long), "front", 90)),
        ["stock slower: cart front"]
    );
    let failing = shop(Fail(100), Fail(100), Fail(100));
    assert_eq!(alarms(&with_callers_giving_up(failing, "front", 90)), ["stock failing: cart front"]);
}
