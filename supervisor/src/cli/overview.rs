//! The tables of `status`. A small fleet is listed in full. Of a large fleet, only nodes and wards that need
//! attention are listed, and the rest is counted by label and name.

use std::{cmp::Reverse, collections::BTreeMap};

use chrono::{DateTime, Utc};
use wardkeep_console::operator::{
    options::Format,
    out::Out,
    table::{Cell, Table, state_cell},
    ward_table,
};
use wardkeep_proto::v1::{Fleet, Node, Ward, WardSpec};
use wardkeep_report::{
    figures::Figures,
    format::{bytes, count, node_age, now, percent},
    names::{labels, name_of, short_name, wards_of},
    words::{Tone, node_state, ward_state, word},
};

/// A fleet with more nodes and wards than this is summarised.
const MAX_LISTED: usize = 40;

/// In a summarised fleet, at most this many nodes and wards that need attention are listed.
const MAX_ROWS: usize = 30;

/// Labels with more values than this are not counted separately, and neither are wards with more names. The
/// summary would be as long as the list it replaces.
const MAX_GROUPS: usize = 8;

/// A node, and those of its wards that are listed.
type Entry<'a> = (&'a Node, Vec<&'a Ward>);

/// The tables of `status`.
pub(crate) fn overview(fleet: &Fleet, all: bool, out: &Out) -> String {
    let now = now(fleet);
    if all || out.format == Format::Wide || fleet.nodes.len() + fleet.wards.len() <= MAX_LISTED {
        let nodes = fleet.nodes.iter().map(|node| (node, wards_of(fleet, name_of(node)).iter().collect()));
        return rows(nodes, now).render(out);
    }
    let unhealthy = unhealthy(fleet);
    let mut text = String::new();
    if !unhealthy.is_empty() {
        let (mut room, total) = (MAX_ROWS, unhealthy.len());
        let fits = |(_, wards): &Entry<'_>| {
            let fits = room > wards.len();
            room = room.saturating_sub(wards.len() + 1);
            fits
        };
        let shown: Vec<_> = unhealthy.into_iter().take_while(fits).collect();
        let more = total - shown.len();
        text.push_str(&rows(shown, now).render(out));
        if more > 0 {
            text.push_str(&out.paragraph(&format!("and {} more", count(more, "node")), 0));
        }
        text.push('\n');
    }
    text.push_str(&summary(fleet).render(out));
    text.push_str(&out.paragraph("(--all shows each node and ward)", 0));
    text
}

fn rows<'a>(nodes: impl IntoIterator<Item = Entry<'a>>, now: DateTime<Utc>) -> Table {
    let mut table = ward_table::table([], now);
    for (node, wards) in nodes {
        let mut cells = <[Cell; ward_table::COLUMNS]>::default();
        cells[0] = name_of(node).into();
        cells[1] = "node".into();
        cells[2] = state_cell(node_state(node));
        cells[4] = node_age(node, now).into();
        cells[ward_table::COLUMNS - 1] = node.info.as_ref().map_or_default(labels).into();
        table.row(cells);
        for ward in wards {
            table.row(ward_table::cells(format!("└ {}", short_name(ward)), ward, now));
        }
    }
    table
}

/// Nodes that need attention, the worst first, each with its wards that do. Wards of a node that is down
/// itself are not listed.
fn unhealthy(fleet: &Fleet) -> Vec<Entry<'_>> {
    let worst = |(node, wards): &Entry<'_>| {
        wards.iter().map(|ward| ward_state(ward).1).fold(node_state(node).1, Tone::max)
    };
    let look = |node| {
        let is_up = node_state(node).1 != Tone::Bad;
        let wards = wards_of(fleet, name_of(node)).iter();
        (node, wards.filter(|ward| is_up && ward_state(ward).1 >= Tone::Warn).collect())
    };
    let mut found: Vec<_> = fleet.nodes.iter().map(look).filter(|entry| worst(entry) >= Tone::Warn).collect();
    found.sort_by_cached_key(|entry| Reverse(worst(entry)));
    found
}

/// Counts how many are well: nodes by label, wards by name.
fn summary(fleet: &Fleet) -> Table {
    let mut table = Table::new(["NAME", "KIND", "WELL", "RESTARTS", "WORK", "MEMORY", "CPU"])
        .optional(&["CPU", "MEMORY", "WORK", "RESTARTS", "KIND"]);
    let well = |well: usize, all: usize| {
        Cell::toned(&format!("{well} of {all}"), if well == all { Tone::Good } else { Tone::Bad })
    };
    for (label, nodes) in by_label(fleet) {
        let healthy = nodes.iter().filter(|node| node_state(node).1 < Tone::Warn).count();
        let mut cells = <[Cell; 7]>::default();
        (cells[0], cells[1], cells[2]) = (label.into(), "node".into(), well(healthy, nodes.len()));
        table.row(cells);
    }
    for ((name, kind), wards) in by_name(fleet) {
        let healthy = wards.iter().filter(|ward| ward_state(ward).1 < Tone::Warn).count();
        let sum = Figures::sum(wards.iter().copied());
        table.row([
            name.into(),
            kind.into(),
            well(healthy, wards.len()),
            sum.restarts.to_string().into(),
            sum.work.to_string().into(),
            sum.memory.map_or_default(bytes).into(),
            sum.cpu.map_or_default(percent).into(),
        ]);
    }
    table
}

/// Groups nodes by each label, or zone, that has 2 to [`MAX_GROUPS`] values. Without such a label, all nodes
/// are one group.
fn by_label(fleet: &Fleet) -> Vec<(String, Vec<&Node>)> {
    let mut keys: BTreeMap<String, BTreeMap<String, Vec<&Node>>> = BTreeMap::new();
    let present = || fleet.nodes.iter().filter(|node| !node.left);
    for node in present() {
        let info = node.info.clone().unwrap_or_default();
        let zone = Some(("zone".to_owned(), info.zone)).filter(|(_, zone)| !zone.is_empty());
        for (key, value) in info.labels.into_iter().chain(zone) {
            keys.entry(key).or_default().entry(value).or_default().push(node);
        }
    }
    keys.retain(|_, values| (2..=MAX_GROUPS).contains(&values.len()));
    if keys.is_empty() {
        return vec![("all nodes".to_owned(), present().collect())];
    }
    let named = |(key, values): (String, BTreeMap<_, _>)| {
        values.into_iter().map(move |(value, nodes)| (format!("{key}={value}"), nodes))
    };
    keys.into_iter().flat_map(named).collect()
}

/// Groups wards by name and kind, or only by kind if there are more than [`MAX_GROUPS`] names.
fn by_name(fleet: &Fleet) -> BTreeMap<(String, String), Vec<&Ward>> {
    let group = |named: bool| {
        let mut groups: BTreeMap<(String, String), Vec<&Ward>> = BTreeMap::new();
        for ward in &fleet.wards {
            let name = if named { short_name(ward) } else { "all wards" };
            let kind = word(ward.spec.as_ref().map_or_default(WardSpec::kind));
            groups.entry((name.to_owned(), kind)).or_default().push(ward);
        }
        groups
    };
    let names = group(true);
    if names.len() > MAX_GROUPS { group(false) } else { names }
}
