//! What different ways of calling several servers do about slow calls, and what that costs.

mod paper;
mod servers;
mod side;
mod sweep;
mod ways;

use crate::report::{Goal, Report, Table};

pub use side::percentile;
use sweep::{LOADS, OURS};
pub use ways::balanced_by_tower;
use ways::{ALL, ALL_WITHOUT_STEP_DOWN, BARE, HEDGED, SINGLE};

pub fn measure(rounds: usize) -> Result<Report, Box<dyn std::error::Error>> {
    let side = side::table(rounds);
    let (goodput, tail) = sweep::tables(rounds.div_ceil(3));
    let (simulated, simulated_tail) = sweep::simulated(rounds.div_ceil(3));
    let keys = paper::hedged(rounds.div_ceil(3));
    let [idle, busy] = paper::CELLS.map(|cell| paper::tied(cell, rounds.div_ceil(3)));
    let mut goals = Vec::new();
    for (table, how) in [(&goodput, "real servers"), (&simulated, "simulated")] {
        goals.push(never_worse(table, how));
    }
    for (table, how) in [(&tail, "real servers"), (&simulated_tail, "simulated")] {
        goals.push(as_good_as_all(table, how));
    }
    goals.push(shorter(&side));
    goals.push(papers("hedged reads of 1,000 keys, p99.9", &keys, paper::HEDGED, 2, 74.0, 1_800.0));
    goals.push(papers("tied reads, mostly idle, p99", &idle, paper::TIED, 2, 42.0, 67.0));
    goals.push(papers("tied reads, busy, p99", &busy, paper::TIED, 2, 67.0, 108.0));
    let more = |table: &Table| table.median(paper::TIED, 4) - table.median(paper::SINGLE, 4);
    let [more_idle, more_busy] = [&idle, &busy].map(more);
    goals.push(Goal {
        what: format!(
            "tied reads cause less than 1 % more work for the disks: {more_idle:.2} % and \
            {more_busy:.2} %"
        ),
        met: more_idle.max(more_busy) < 1.0,
    });
    let curves = [&tail, &goodput].map(|table| table.name.clone()).to_vec();
    Ok(Report {
        group: "tail".into(),
        title: "Tail".into(),
        command: "cargo measure tail".into(),
        rounds,
        tables: vec![side, goodput, tail, simulated, simulated_tail, keys, idle, busy],
        goals,
        notes: NOTES.map(str::to_owned).to_vec(),
        curves,
        ..Default::default()
    })
}

const NOTES: [&str; 5] = [
    "Tied requests reduce the time spent in queues. A second attempt is sent while the first one waits. When \
    one of them begins, the other is withdrawn. If calls become slow only after they have begun, and there \
    is no queue, a tied call behaves like a single one until it takes longer than 99 % of all calls. Use \
    hedging against that kind of tail.",
    "Hedges are limited to 5 % of the calls. Hedging at the 95th percentile uses all of this budget. \
    Therefore a part of it is reserved for calls that are still not answered after a second delay. Otherwise \
    p99.9 would depend on chance. `all` has an even shorter tail, but needs two to three times the work.",
    "`all` sends all its attempts at once until the servers are 75 % busy, extra attempts included. Beyond that, \
    the extra attempts become hedges, and from 90 % on there are none. Servers report how busy they are \
    (`wardkeep-load`), as a mean over the time of about sixteen calls, or at once if many calls wait. \
    Between a quarter and about half of the maximum load, p99.9 depends on which of the first two modes is \
    active.",
    "In the simulated tables of tied reads, the rows without them are fitted to the paper's figures, because \
    the paper does not give service times. A disk alone has a p99 of 37 ms here, and every read spends 10 ms \
    elsewhere. Tied reads only shorten queues, so they cannot get below that. On the idle cluster the \
    paper's tied reads are slightly below it, so its disks were steadier than ours. On the busy cluster ours \
    are faster. In the simulation, all clients tie their reads and know how busy the disks are. The paper \
    does not say how many of its clients did.",
    "`tower::hedge` has no budget except its percentile. It takes the first response, even if that is an \
    error, and uses the servers in turn. The naive client multiplies the load. Both have the connection settings \
    of wardkeep's client here. With tonic's own settings, their cancels would break the connections (see \
    [Cancel](cancel.md)).",
];

/// At all loads, the goodput of our policies is at least 98 % of that of `Single`.
fn never_worse(table: &Table, how: &str) -> Goal {
    let limited = OURS.into_iter().filter(|name| *name != ALL_WITHOUT_STEP_DOWN);
    let all = limited.flat_map(|name| {
        let parts = move |at| table.median(name, at) / table.median(SINGLE, at) * 100.0;
        (0..LOADS.len()).map(move |at| (parts(at), name, LOADS[at]))
    });
    let (least, name, load) =
        all.min_by(|one, two| one.0.total_cmp(&two.0)).expect("there is at least one row");
    Goal {
        what: format!(
            "from 5 % to 150 % load, every policy has at least 98 % of the goodput of single ({how}): the \
            lowest has {least:.1} % ({name}, at {load} %)"
        ),
        met: least >= 98.0,
    }
}

/// Below a quarter of the load, p99.9 is as good as without `step_down`.
fn as_good_as_all(table: &Table, how: &str) -> Goal {
    let row = table.rows.iter().find(|row| row.name == ALL_WITHOUT_STEP_DOWN).expect("a row of this table");
    let low = (0..LOADS.len()).filter(|at| LOADS[*at] < 25);
    // Compared with the highest round, because chance decides which of the two is better.
    let met = low.clone().all(|at| {
        let highest = row.cells[at].map_or(f64::NAN, |cell| cell.highest);
        table.median(ALL, at) <= highest
    });
    let figures: Vec<String> = low
        .map(|at| {
            let (ours, all) = (table.median(ALL, at), table.median(ALL_WITHOUT_STEP_DOWN, at));
            format!("{ours:.1} ms instead of {all:.1} ms at {} %", LOADS[at])
        })
        .collect();
    Goal {
        what: format!(
            "below 25 % load, the p99.9 of all(3) is in the range that it has without stepping down, or \
            better ({how}): {}",
            figures.join(", ")
        ),
        met,
    }
}

fn shorter(side: &Table) -> Goal {
    let at = |name| (side.median(name, side::P999), side.median(name, side::COPIES));
    let ((bare, _), (hedged, copies), (all, three)) = (at(BARE), at(HEDGED), at(ALL));
    Goal {
        what: format!(
            "hedging at p95, with {copies:.2} attempts per call, has less than half the p99.9 of bare tonic: \
            {hedged:.0} ms instead of {bare:.0} ms (all(3): {all:.0} ms with {three:.2} attempts)"
        ),
        met: hedged < bare / 2.0,
    }
}

/// The result is close to the paper's. The tolerance is for the differences between the simulation and real
/// machines.
fn papers(what: &str, table: &Table, row: &str, column: usize, theirs: f64, without: f64) -> Goal {
    let ours = table.median(row, column);
    Goal {
        what: format!(
            "{what}: at most 15 % above the paper's result. There it falls from {without} to {theirs} ms, \
            here to {ours:.0} ms"
        ),
        met: ours <= theirs * 1.15,
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("the runtime starts")
}
