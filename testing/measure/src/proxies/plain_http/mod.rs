//! `cargo measure http`: the proxy for HTTP beside nginx, HAProxy, Caddy and Traefik.
//!
//! The troubles and the servers are those of gRPC. `wire` speaks HTTP/1.1 for them, `settings` starts the proxies, and `cost`
//! measures CPU and memory.

mod cost;
pub(super) mod settings;
pub(super) mod wire;

use super::{
    Result, Rig,
    tail::{self, Field, Played},
    trouble::{self, Trouble},
    way::{self, Way},
};
use crate::report::{Goal, Report, number};

const PEERS: [Way; 4] = [Way::HttpHaProxy, Way::HttpNginx, Way::Caddy, Way::Traefik];

const FIELD: Field = Field {
    name: "HTTP",
    has_nodes: false,
    ours: &[Way::HttpUp, Way::HttpProxy],
    others: &[],
    peers: &[Way::HaProxyWithTimeout, Way::HttpHaProxy, Way::HttpNginx, Way::Caddy, Way::Traefik],
};

/// Two cores cannot run 24 of each proxy, and the Python servers speak gRPC.
const LEFT_OUT: [Trouble; 3] = [Trouble::Crowd, Trouble::BusyCrowd, Trouble::Python];

/// The troubles that hedging is for.
const HICCUPS: [Trouble; 3] = [Trouble::FewHiccups, Trouble::ManyHiccups, Trouble::Pauses];

/// Measures the group.
///
/// # Errors
/// Fails if a process does not start.
pub fn measure(rig: &Rig) -> Result<Report> {
    let (group, title) = ("http".into(), "Beside other proxies for HTTP".into());
    let command = format!("cargo measure http --calls {} --rounds {}", rig.calls, rig.rounds);
    let mut report = Report { group, title, command, rounds: rig.rounds, ..Default::default() };
    report.notes.push(way::versions(&PEERS, "plain_http/settings.rs"));
    let names_hop = rig.only.iter().any(|word| word == "hop");
    if !names_hop {
        let mut troubles = rig.chosen(&trouble::ALL, |(_, name)| name);
        troubles.retain(|(trouble, _)| !LEFT_OUT.contains(trouble));
        let mut ways = rig.chosen(&FIELD.ways(), |way| way.name());
        ways.retain(|way| way.version().is_some());
        let rows = tail::play_all(rig, &FIELD, &ways, &troubles, &mut report)?;
        let mut tables = tail::tables(rig, &FIELD, &rows);
        tables[0].about = about(rig);
        report.tables.extend(tables);
        report.goals.extend(goals(&rows));
        tail::add_overload(&FIELD, &rows, &mut report);
    }
    if names_hop || rig.only.is_empty() {
        cost::measure(rig, &mut report)?;
    }
    Ok(report)
}

fn about(rig: &Rig) -> String {
    format!(
        "The faults and the method are those of [gRPC](proxies.md#proxies-p999), with {} `GET` requests in each row, over \
        HTTP/1.1 on both \
        sides. wardkeep has its default settings. The others choose the least busy server, keep connections open, check health where \
        they can, and make up to four attempts. None of them can hedge. *HAProxy with a timeout* comes closest: it gives up an \
        attempt after 20 ms, so it fails every request that needs longer.",
        number(rig.calls.into())
    )
}

fn goals(rows: &[Played]) -> Vec<Goal> {
    let below = || rows.iter().filter(|row| row.trouble != Trouble::Overload);
    let failed: f64 =
        below().flat_map(|row| FIELD.ours.iter().filter_map(|way| row.of(*way))).map(|it| it.failed).sum();
    let mut goals = vec![Goal {
        what: format!("below capacity, no request of wardkeep fails: {failed} did"),
        met: failed == 0.0,
    }];
    goals.extend(FIELD.ours.iter().filter_map(|way| tail::median_of_rows(*way, &FIELD, rows)));
    let worst = |rows: &mut dyn Iterator<Item = &Played>, peers: &[Way]| {
        let ratios =
            rows.filter_map(|row| Some((row.ratio(Way::HttpProxy, peers, |it| it.tail[0])?, row.name)));
        ratios.max_by(|one, other| one.0.total_cmp(&other.0))
    };
    let hiccups = || below().filter(|row| HICCUPS.contains(&row.trouble));
    for (found, which, whose, most) in [
        (
            worst(&mut hiccups(), &PEERS),
            "the rows with hiccups or pauses",
            "that of the best peer without a timeout",
            0.5,
        ),
        (
            worst(&mut hiccups(), &[Way::HaProxyWithTimeout]),
            "those rows",
            "that of HAProxy with a timeout",
            0.5,
        ),
        (worst(&mut below(), FIELD.peers), "all rows below capacity", "the best peer's", 1.25),
    ] {
        goals.extend(found.map(|(ratio, row)| Goal {
            what: format!(
                "in {which}, p99.9 is at most {most} times {whose}; the worst is *{row}*, with {ratio:.2}"
            ),
            met: ratio <= most,
        }));
    }
    goals
}
