//! What admission does for each kind of service and caller.

use super::*;

fn adaptive(service: &Service, seed: u64) -> Simulation {
    Simulation::new(service.clone(), Limit::Adaptive, seed)
}

/// Services whose calls hinder each other in different ways.
fn services() -> [(&'static str, Service); 6] {
    [
        ("computes", Service::new(1, 1, &[Compute(Fixed(0.005))])),
        ("computes for different times", Service::new(2, 1, &[Compute(Random(0.005))])),
        (
            "waits and computes",
            Service::new(1, 1, &[Compute(Fixed(0.00002)), Wait(Fixed(0.05)), Compute(Fixed(0.005))]),
        ),
        ("lock", Service::new(2, 1, &[Compute(Fixed(0.00002)), Share(Fixed(0.005))])),
        ("connection pool", Service::new(2, 8, &[Compute(Fixed(0.00002)), Share(Random(0.01))])),
        (
            "computes and waits",
            Service::new(1, 1, &[Compute(Fixed(0.001)), Wait(Random(0.02)), Compute(Fixed(0.001))]),
        ),
    ]
}

/// Callers give up after a second. If the ward worked on calls that nobody waits for any more, few would be answered.
#[test]
fn two_seconds_after_callers_begin_to_give_up_a_service_answers_nearly_as_much_as_it_can() {
    const SEEDS: u64 = 9;
    for (name, service) in services() {
        for (load, has_deadlines) in [(1.4, true), (2.0, true), (5.0, true), (10.0, true), (10.0, false)] {
            // Until the queue holds a second of work, it is a burst.
            let after = 1.0 / (load - 1.0) + 2.0;
            let simulation = |seed| Simulation { has_deadlines, ..adaptive(&service, seed) };
            let shares = (0..SEEDS).map(|seed| share_answered(simulation(seed), load, after));
            let share = shares.sum::<f64>() / SEEDS as f64;
            assert!(
                share > 0.9,
                "{name} at {load} times its capacity, deadlines {has_deadlines}: {share:.2}"
            );
        }
    }
}

/// A caller in a higher tier needs the rest of its deadline.
#[test]
fn under_a_lasting_overload_calls_are_answered_within_a_third_of_their_deadline() {
    for (name, service) in services() {
        for load in [2.0, 10.0] {
            let mut simulation =
                Simulation { has_deadlines: true, patience: Some(Fixed(1.0)), ..adaptive(&service, 1) };
            simulation.run(1.0, service.capacity() * 0.5);
            simulation.run(10.0, service.capacity() * load);
            let (_, p99) = simulation.answered(5.0, 9.0, 0.99);
            assert!(p99 < 0.33, "{name} at {load} times its capacity: {p99:.2}");
        }
    }
}

/// The share of its capacity that a service answers within a second, so many seconds `after` the load has risen.
fn share_answered(mut simulation: Simulation, load: f64, after: f64) -> f64 {
    let capacity = simulation.service.capacity();
    simulation.patience = Some(Fixed(1.0));
    simulation.run(1.0, capacity * 0.5);
    simulation.run(after + 4.0, capacity * load);
    let ends = simulation.answered.iter().map(|(arrived, took)| arrived + took);
    ends.filter(|end| *end > after + 1.0).count() as f64 / 3.0 / capacity
}

/// It has ten seconds of work for callers who have gone, before the first loss can be seen.
#[test]
fn a_service_that_finishes_cancelled_work_recovers_while_the_overload_lasts() {
    for (name, service) in &services()[3..5] {
        for has_deadlines in [true, false] {
            let simulation = Simulation { has_deadlines, ignores_cancellation: true, ..adaptive(service, 1) };
            let share = share_answered(simulation, 10.0, 13.0);
            assert!(share > 0.9, "{name}, deadlines {has_deadlines}: {share:.2}");
        }
    }
}

#[test]
fn a_burst_whose_callers_stay_is_never_limited() {
    for (name, service) in services() {
        let mut simulation = adaptive(&service, 1);
        simulation.run(2.0, service.capacity() * 0.5);
        simulation.run(3.0, service.capacity() * 10.0);
        simulation.run(8.0, service.capacity() * 0.5);
        assert_eq!((simulation.admission.limit(), simulation.refused.len()), (None, 0), "{name}");
    }
}

/// A third of the calls miss their deadlines whatever the ward does.
#[test]
fn a_limit_that_does_not_help_is_lifted() {
    let mut simulation = adaptive(&Service::new(2, 1, &[Wait(Random(0.05))]), 1);
    simulation.patience = Some(Fixed(1.0));
    simulation.has_deadlines = true;
    simulation.run(5.0, 200.0);
    simulation.service.steps[0] = Wait(Random(0.9));
    simulation.run(66.0, 200.0);
    let share = simulation.answered(5.0, 65.0, 1.0).0 / 200.0;
    assert!(share > 0.6, "{share:.2}");
}

#[test]
fn callers_that_wait_for_their_answers_are_not_refused() {
    for (name, service) in services() {
        for callers in [1, 16, 64, 1_000] {
            let mut simulation = adaptive(&service, 1);
            simulation.callers_wait = true;
            for _ in 1..callers {
                simulation.schedule(0.0, Event::Arrives);
            }
            simulation.run(10.0, 0.0);
            // Now they ask for something that takes much longer.
            for step in &mut simulation.service.steps {
                let (Compute(time) | Share(time) | Wait(time)) = step;
                let (Fixed(time) | Random(time) | Mixed(time)) = time;
                *time *= 10.0;
            }
            simulation.run(60.0, 0.0);
            assert_eq!(simulation.refused.len(), 0, "{name}, {callers} callers");
        }
    }
}

#[test]
fn a_burst_is_not_refused_although_callers_that_wait_keep_the_ward_busy() {
    for (name, service) in services() {
        let mut simulation = adaptive(&service, 1);
        simulation.callers_wait = true;
        for _ in 1..64 {
            simulation.schedule(0.0, Event::Arrives);
        }
        simulation.run(5.0, 0.0);
        for call in 0..400 {
            simulation.schedule(f64::from(call) * 0.0005, Event::Arrives);
        }
        simulation.run(20.0, 0.0);
        assert_eq!(simulation.refused.len(), 0, "{name}");
    }
}

#[test]
fn a_flood_is_refused_although_it_follows_callers_that_wait() {
    let (_, service) = &services()[0];
    let mut simulation = adaptive(service, 1);
    simulation.callers_wait = true;
    for _ in 1..64 {
        simulation.schedule(0.0, Event::Arrives);
    }
    simulation.run(5.0, 0.0);
    simulation.callers_wait = false;
    simulation.patience = Some(Fixed(1.0));
    simulation.has_deadlines = true;
    simulation.schedule(0.0, Event::Arrives);
    simulation.run(12.0, service.capacity() * 2.0);
    let (rate, p99) = simulation.answered(9.0, 11.0, 0.99);
    assert!(rate > service.capacity() * 0.9 && p99 < 0.33, "{rate} calls a second take {p99} s");
    assert!(!simulation.refused.is_empty());
}

/// Each call goes to another node, too, and is cancelled when that one answers first.
#[test]
fn callers_that_race_two_nodes_are_not_refused() {
    for (name, service) in services() {
        for callers in [16, 64, 512] {
            let mut simulation = adaptive(&service, 1);
            simulation.callers_wait = true;
            simulation.patience = Some(Random(callers as f64 / service.capacity()));
            for _ in 1..callers {
                simulation.schedule(0.0, Event::Arrives);
            }
            simulation.run(30.0, 0.0);
            assert_eq!(simulation.refused.len(), 0, "{name}, {callers} callers");
        }
    }
}

#[test]
fn slow_calls_among_quick_ones_are_no_overload() {
    for (rate, slow) in [(150.0, 0.3), (250.0, 0.3), (1_000.0, 0.3), (250.0, 2.0)] {
        let refused = |seed| {
            let mut simulation =
                adaptive(&Service::new(2, 1, &[Compute(Fixed(0.0002)), Wait(Fixed(slow / 100.0))]), seed);
            simulation.run(2.0, rate);
            simulation.service.steps[1] = Wait(Mixed(slow));
            simulation.run(12.0, rate);
            simulation.refused.len()
        };
        assert_eq!((0..30).map(refused).sum::<usize>(), 0, "{rate} calls a second, some of {slow} s");
    }
}

#[test]
fn calls_that_only_wait_are_never_limited() {
    let service = Service::new(2, 1, &[Compute(Fixed(0.00002)), Wait(Random(10.0))]);
    let mut simulation = adaptive(&service, 1);
    simulation.run(5.0, 10.0);
    simulation.run(40.0, 1000.0);
    assert_eq!((simulation.admission.limit(), simulation.refused.len()), (None, 0));
}

/// A ward whose route 0 has lost many calls after a second each, until second 2. Returns the calls that have its places.
fn overloaded() -> (Admission<u128>, Vec<Ticket>) {
    let mut admission = Admission::new(Limit::Adaptive, None);
    let admit = |admission: &mut Admission<u128>, at| match admission.arrive(
        seconds(at),
        CallInfo::default(),
        None,
        || 0,
    ) {
        Arrival::Admitted(ticket) => ticket,
        other => panic!("{other:?}"),
    };
    for call in 0..50 {
        let ticket = admit(&mut admission, f64::from(call) * 0.02);
        admission.end(seconds(f64::from(call) * 0.02 + 0.01), &ticket, End::Answered);
    }
    for ticket in [1.0; 50].map(|at| admit(&mut admission, at)) {
        admission.end(seconds(2.0), &ticket, End::Abandoned);
    }
    let inside = (0..admission.limit().unwrap()).map(|_| admit(&mut admission, 2.0)).collect();
    (admission, inside)
}

/// The calls that get the places of these, which end at this time.
fn admitted_after(admission: &mut Admission<u128>, at: f64, ended: &[Ticket]) -> Vec<u128> {
    ended.iter().for_each(|ticket| admission.end(seconds(at), ticket, End::Answered));
    let admitted = |decision| if let Decision::Admit(call, _) = decision { Some(call) } else { None };
    std::iter::from_fn(|| admission.next_decision()).filter_map(admitted).collect()
}

#[test]
fn while_observing_an_overload_only_marks_the_calls_of_its_route() {
    let (mut admission, _) = overloaded();
    admission.observes = true;
    let marks = [0, 1].map(|route| {
        match admission.arrive(seconds(2.0), CallInfo { route, ..CallInfo::default() }, None, || 0) {
            Arrival::Admitted(ticket) => ticket.would_be_limited,
            other => panic!("{other:?}"),
        }
    });
    assert_eq!((marks, admission.limit()), ([true, false], None));
}

#[test]
fn while_observing_only_a_limit_of_the_user_refuses_calls() {
    let (_, service) = &services()[3];
    for (limit, workers) in
        [(Limit::Adaptive, None), (Limit::Adaptive, Some(1)), (Limit::Fixed { calls: 1, queue: 5 }, None)]
    {
        for observes in [false, true] {
            let mut simulation = Simulation {
                has_deadlines: true,
                patience: Some(Fixed(1.0)),
                ..Simulation::new(service.clone(), limit, 1)
            };
            simulation.admission.workers = workers;
            simulation.admission.observes = observes;
            simulation.run(1.0, service.capacity() * 0.5);
            simulation.run(8.0, service.capacity() * 3.0);
            assert_eq!(
                simulation.refused.is_empty(),
                observes && limit == Limit::Adaptive,
                "{limit:?} {workers:?}"
            );
        }
    }
}

#[test]
fn an_overloaded_route_does_not_hold_up_another() {
    let (mut admission, _) = overloaded();
    let arrivals = [0, 1]
        .map(|route| admission.arrive(seconds(2.0), CallInfo { route, ..CallInfo::default() }, None, || 0));
    assert!(matches!(arrivals, [Arrival::Waits(_), Arrival::Admitted(_)]));
}

#[test]
fn under_overload_the_calls_of_a_request_that_is_under_way_go_first() {
    let (mut admission, inside) = overloaded();
    for request in [1, 2, 3, 1, 2, 3] {
        let call = CallInfo { request: Some(uuid::Uuid::from_u128(request)), ..CallInfo::default() };
        admission.arrive(seconds(2.0), call, None, || request);
    }
    assert_eq!(admitted_after(&mut admission, 2.01, &inside), [1, 1, 2]);
}

#[test]
fn an_overload_is_not_lasting_while_most_calls_find_a_place() {
    for (calls_with_place, admitted) in [(0, 2), (100, 1)] {
        let (mut admission, inside) = overloaded();
        inside.iter().for_each(|ticket| admission.end(seconds(2.0), ticket, End::Other));
        let call = CallInfo { timeout: Some(seconds(1.0)), ..CallInfo::default() };
        let admit = |admission: &mut Admission<u128>| match admission.arrive(seconds(3.9), call, None, || 0) {
            Arrival::Admitted(ticket) => ticket,
            other => panic!("{other:?}"),
        };
        for _ in 0..calls_with_place {
            let ticket = admit(&mut admission);
            admission.end(seconds(3.9), &ticket, End::Other);
        }

        let inside = Vec::from_iter(inside.iter().map(|_| admit(&mut admission)));
        for waiter in [1, 2] {
            admission.arrive(seconds(3.9), call, None, || waiter);
        }
        admission.end(seconds(4.1), &inside[0], End::Other);
        let next = std::iter::from_fn(|| admission.next_decision()).find_map(|decision| match decision {
            Decision::Admit(waiter, _) => Some(waiter),
            Decision::Refuse(_) => None,
        });
        assert_eq!(next, Some(admitted));
    }
}

#[test]
fn a_caller_who_may_be_about_to_give_up_lets_others_pass_and_is_served_if_it_stays() {
    let (mut admission, inside) = overloaded();
    for (call, at) in [(1, 2.0), (2, 2.9), (3, 2.9)] {
        admission.arrive(seconds(at), CallInfo::default(), None, || call);
    }
    assert_eq!(admitted_after(&mut admission, 2.9, &inside[..1]), [2]);
    assert_eq!(admitted_after(&mut admission, 4.0, &inside[1..2]), [1]);
}

#[test]
fn under_overload_a_thousand_calls_that_never_end_all_begin_before_their_wait_is_over() {
    let (mut admission, _) = overloaded();
    for _ in 0..1_000 {
        admission.arrive(seconds(2.0), CallInfo::default(), None, || 0);
    }
    assert_eq!(admission.waiting(), 1_000);
    for halves in 4..60 {
        admission.advance(seconds(f64::from(halves) / 2.0));
        while admission.next_decision().is_some() {}
    }
    assert_eq!(admission.inside(), 1_003);
}

#[test]
fn a_ward_is_not_limited_because_its_neighbour_keeps_the_threads_busy() {
    let mut service = Service::new(1, 1, &[Compute(Fixed(0.0002))]);
    service.neighbour = Some((0.02, 0.85));
    let mut simulation = adaptive(&service, 1);
    simulation.run(30.0, 250.0);
    assert_eq!((simulation.admission.limit(), simulation.refused.len()), (None, 0));
}

#[test]
fn a_greedy_tenant_takes_nothing_from_modest_ones() {
    for (name, service) in services() {
        let fair = service.capacity() / 10.0;
        let served = |greedy: usize| {
            let mut simulation = adaptive(&service, 1);
            simulation.patience = Some(Fixed(1.0));
            simulation.has_deadlines = true;
            // Nine tenants with most of their fair share, and one with up to twenty times that share.
            let parts = (0..10).map(|n| if n == 0 { greedy } else { 1 });
            simulation.tenants =
                parts.enumerate().map(|(n, part)| (Tenant::new(&n.to_string(), 1.0), part)).collect();
            simulation.run(60.0, fair * 0.8 * (9 + greedy) as f64);
            simulation.served
        };
        let (alone, beside) = (served(0), served(25));
        let modest = |served: Vec<usize>| served[1..10].iter().sum::<usize>() as f64;
        let share = modest(beside) / modest(alone);
        assert!(share > 0.9, "{name}: the others get {share:.2} of what they got before");
    }
}

/// Whatever the service, the load and the failure: once the cause has gone, all is as before.
#[test]
fn after_any_overload_the_ward_is_back_to_normal_within_seconds() {
    for seed in 0..wardkeep_kit::scaled(250, 1_000) {
        let mut rng = Rng::with_seed(seed);
        let threads = rng.usize(1..=4);
        let time = |rng: &mut Rng, most: f64| {
            let mean = most * (0.3 + 0.7 * rng.f64());
            if rng.bool() { Fixed(mean) } else { Random(mean) }
        };
        let mut steps = vec![Compute(time(&mut rng, 0.01))];
        if rng.bool() {
            steps.push(Share(time(&mut rng, 0.02)));
        }
        if rng.bool() {
            steps.push(Wait(time(&mut rng, 0.05)));
        }
        if rng.bool() {
            steps.push(Compute(time(&mut rng, 0.005)));
        }
        let mut service = Service::new(threads, rng.usize(1..=8), &steps);
        let capacity = service.capacity();
        let load = 1.0 + 9.0 * rng.f64();
        if rng.bool() {
            service.slow = Some((2.0, 5.0, 2.0 + 18.0 * rng.f64()));
        }
        let mut simulation = adaptive(&service, seed);
        simulation.patience = Some(Fixed(1.0));
        simulation.has_deadlines = rng.bool();
        simulation.run(2.0, capacity * 0.5);
        simulation.run(5.0, capacity * load);
        let case = format!("seed {seed}: {load:.1} times the capacity {capacity:.0} of {service:?}");
        simulation.run(10.0, capacity * 0.5);
        let refused = simulation.refused.len();
        simulation.run(15.0, capacity * 0.5);
        let (answered, _) = simulation.answered(10.0, 14.5, 1.0);
        let late = (simulation.refused.len() - refused) as f64 / (capacity * 2.5);
        assert!(late < 0.02, "{case}: {late:.3} still refused, limit {:?}", simulation.admission.limit());
        assert!(answered > capacity * 0.3, "{case}: only {answered:.0} calls a second");
        // By Little's law, this many calls are in progress if none waits.
        let mean = |(Compute(time) | Share(time) | Wait(time)): &Step| {
            let (Fixed(mean) | Random(mean) | Mixed(mean)) = *time;
            mean
        };
        let needed = capacity * 0.5 * steps.iter().map(mean).sum::<f64>();
        let limit = simulation.admission.limit().unwrap_or(usize::MAX);
        assert!(
            limit > 1 && limit as f64 > needed,
            "{case}: the limit stays at {limit}, for {needed:.1} calls"
        );
    }
}
