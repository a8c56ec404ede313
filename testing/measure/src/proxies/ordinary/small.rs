//! `cargo measure small`: two copies at two requests a second, beside our earlier releases, HAProxy and nginx.

use std::time::Duration;

use futures_util::future::try_join_all;
use wardkeep_client::testing::Dice;

use super::{Figures, Played, fronts::Front, play_round, table};
use crate::{
    days::{Capacity, Day, Hang, Order, Protocol, Request, Route, Servers},
    proxies::{
        Result, Rig,
        way::{self, Way},
    },
    report::{Goal, Report},
};

const FRONTS: [(Front, &str); 6] = [
    (Front::Up, "wardkeep up"),
    (Front::Proxy, "wardkeep proxy"),
    (Front::Released("de588106"), "0.1.1"),
    (Front::Released("f203ae23"), "0.1.2"),
    (Front::HaProxy, "HAProxy"),
    (Front::Nginx, "nginx"),
];

const REQUESTS: usize = 240;
const HANGS_EVERY: usize = 12;

fn calm(protocol: Protocol, capacity: Capacity, median_ms: u64, sigma: f64) -> Day {
    let mut day =
        Day::new(Servers { protocol, copies: 2, capacity, can_cancel: false, has_free_checks: false });
    let mut dice = Dice::new(median_ms);
    let mut at = Duration::ZERO;
    for _ in 0..REQUESTS {
        at += dice.until_next(2.0);
        let order = Order::new(Route::Page, dice.lognormal(Duration::from_millis(median_ms), sigma));
        day.requests.push(Request { at, order, deadline: None });
    }
    day
}

fn hanging(protocol: Protocol, capacity: Capacity, median_ms: u64) -> Day {
    let mut day = calm(protocol, capacity, median_ms, 0.3);
    for (id, request) in day.requests.iter_mut().enumerate().rev().step_by(HANGS_EVERY) {
        request.order.hang = Some(Hang { id, lasts: Duration::from_secs(4) });
    }
    day
}

/// Measures the group.
///
/// # Errors
/// Fails if a release cannot be built, or a process does not start.
pub fn measure(rig: &Rig) -> Result<Report> {
    let row = |(name, day): (&str, Day)| Played { name: name.to_owned(), day, rounds: Vec::new() };
    let mut troubled = [
        ("HTTP, async, 10 ms", hanging(Protocol::Http, Capacity::Unlimited, 10)),
        ("HTTP, 8 threads, 150 ms", hanging(Protocol::Http, Capacity::Workers(8), 150)),
        ("gRPC, async, 10 ms", hanging(Protocol::Grpc, Capacity::Unlimited, 10)),
        ("gRPC, 8 threads, 150 ms", hanging(Protocol::Grpc, Capacity::Workers(8), 150)),
    ]
    .map(row);
    let mut calm = [
        ("gunicorn, one worker, 150 ms", calm(Protocol::Http, Capacity::Workers(1), 150, 1.0)),
        ("gRPC, 8 threads, 150 ms", calm(Protocol::Grpc, Capacity::Workers(8), 150, 1.0)),
    ]
    .map(row);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for round in 1..=rig.rounds {
        eprintln!("round {round} of {}, two minutes", rig.rounds);
        runtime.block_on(try_join_all(
            troubled.iter_mut().chain(&mut calm).map(|row| play_round(rig, &FRONTS, row)),
        ))?;
    }
    Ok(report(rig, &troubled, &calm))
}

fn report(rig: &Rig, troubled: &[Played], calm: &[Played]) -> Report {
    let about_hangs = "Two copies get 240 requests, two a second and at random times. Every twelfth hangs for 4 s at the first copy \
        that gets it, and is rescued if it is answered within 2 s. wardkeep has its default settings. *0.1.1* and *0.1.2* are \
        `wardkeep up` of those releases, built without optimisation. HAProxy and nginx choose the copy with the fewest connections, and \
        have no timeout that short.";
    let about_calm =
        "Nothing hangs, and the costs have a heavy tail (lognormal, σ = 1). So no hedge can help.";
    let rescued = |it: &Figures| it.rescued * 100.0 / (REQUESTS / HANGS_EVERY) as f64;
    let tables = vec![
        table(&FRONTS, troubled, ["Small services: rescued requests", "%", about_hangs], rescued),
        table(&FRONTS, troubled, ["Small services: mean with hangs", "ms", "The same runs."], |it| {
            it.mean_ms
        }),
        table(&FRONTS, calm, ["Small services: calm mean", "ms", about_calm], |it| it.mean_ms),
        table(
            &FRONTS,
            calm,
            ["Small services: calm work", "s", "The time for which the servers have worked in those runs."],
            |it| it.work_s,
        ),
    ];

    let ours =
        troubled.iter().flat_map(|row| [Front::Up, Front::Proxy].map(|front| row.spread(front, rescued)));
    let least = ours.flatten().map(|it| it.median).fold(100.0, f64::min);
    let slowest = calm.iter().map(|row| row.ratio(|it| it.mean_ms)).fold(0.0, f64::max);
    let goals = vec![
        Goal {
            what: format!("in each row, 90 % of the hanging requests are rescued: at least {least:.0} %"),
            met: least >= 90.0,
        },
        Goal {
            what: format!(
                "the calm mean is at most 1.1 times that of the better of HAProxy and nginx: {slowest:.2}"
            ),
            met: slowest <= 1.1,
        },
    ];
    Report {
        group: "small".into(),
        title: "Small services".into(),
        command: format!("cargo measure small --rounds {}", rig.rounds),
        rounds: rig.rounds,
        tables,
        goals,
        notes: vec![way::versions(&[Way::HaProxy, Way::Nginx], "ordinary/fronts.rs")],
        ..Default::default()
    }
}
