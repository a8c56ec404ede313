//! Arguments of `events` and `explain`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use clap::Args;
use wardkeep_console::operator::options::duration;
use wardkeep_proto::v1::EventKind;
use wardkeep_report::words::word;

use crate::cli::args::list::OfNodes;

/// Arguments of `events`.
#[derive(Args, Debug)]
pub struct EventsArgs {
    /// Keep printing new events until Ctrl-C
    #[arg(short = 'f', long)]
    pub follow: bool,
    /// Begin with the newest N events
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Only events since then: how long ago (10m, 2h), or a time (2026-01-31T12:00:00Z)
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub since: Option<Since>,
    /// Which nodes.
    #[command(flatten)]
    pub of: OfNodes,
    /// Only events of this ward: NODE/WARD, or WARD if only one node has it
    #[arg(long, value_name = "WARD", conflicts_with_all = ["node", "label"])]
    pub ward: Option<String>,
    /// Only events of this kind, for example ward_restart (KIND in -o wide); can be repeated
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kind)]
    pub kind: Vec<EventKind>,
}

fn kind(text: &str) -> Result<EventKind, String> {
    let name = text.to_uppercase().replace('-', "_");
    EventKind::from_str_name(&format!("EVENT_KIND_{name}"))
        .filter(|kind| *kind != EventKind::Unspecified)
        .ok_or_else(|| {
            let all = (1..).map_while(|number| EventKind::try_from(number).ok());
            format!("use one of: {}", all.map(word).collect::<Vec<_>>().join(", "))
        })
}

/// Arguments of `explain`.
#[derive(Args, Debug)]
pub struct ExplainArgs {
    /// NODE, NODE/WARD, or WARD if only one node has it
    #[arg(value_name = "WARD|NODE")]
    pub name: String,
    /// Only the newest N events [default: 100]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Only events since then: how long ago (10m, 2h), or a time (2026-01-31T12:00:00Z)
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub since: Option<Since>,
}

/// Where a list of events begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Since {
    /// This long ago, by the supervisor's clock.
    Ago(Duration),
    /// At this time.
    At(DateTime<Utc>),
}

pub(super) fn since(text: &str) -> Result<Since, String> {
    if let Ok(ago) = duration(text) {
        return Ok(Since::Ago(ago));
    }
    match DateTime::parse_from_rfc3339(text) {
        Ok(at) => Ok(Since::At(at.with_timezone(&Utc))),
        Err(_) => Err("use a duration such as 10m, or a time such as 2026-01-31T12:00:00Z".into()),
    }
}
