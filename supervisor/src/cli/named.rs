//! Commands without `node` or `ward`: `restart x` runs `node restart` or `ward restart`, depending on what
//! `x` is.

use wardkeep_console::operator::{
    exit::{Exit, Failure},
    resolve::{self, Subject},
    session::Session,
};
use wardkeep_proto::v1::Fleet;
use wardkeep_report::{
    format::quoted,
    names::{name_of, path, short_name},
};

use crate::cli::{
    args::{
        DrainLimit, ErrorCommand, GroupCommand, NodeCommand, Target, Verb, WardCommand, WardRestart,
        WardTarget, list::OfNodes,
    },
    error, group, node, ward,
};

/// Finds out what the name belongs to, and runs the matching command.
///
/// # Errors
/// Fails if the supervisor does not answer, if the name is not known, or if the command fails.
pub(crate) async fn run(session: &Session, verb: &Verb) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let command = match verb {
        Verb::Show { name } => return show(session, &fleet, name.clone()).await,
        Verb::Start(target) => WardCommand::Start(wards(&fleet, target, "start")?),
        Verb::Stop(target) => WardCommand::Stop(wards(&fleet, target, "stop")?),
        Verb::Restart(target) => match first_node(&fleet, target)? {
            None => WardCommand::Restart(WardRestart {
                target: as_wards(target),
                together: false,
                force: false,
                stop_first: false,
            }),
            Some(_) => {
                let (nodes, change, drain) =
                    (target.names.clone(), target.change.clone(), DrainLimit::default());
                let restart = NodeCommand::Restart {
                    nodes,
                    all: false,
                    batch: 1,
                    pause: None,
                    keep_drain: false,
                    change,
                    drain,
                };
                return node::run(session, &restart).await;
            }
        },
    };
    ward::run(session, &command).await
}

/// The first node among the targets of a change. `None`: they are wards. They are never both.
fn first_node(fleet: &Fleet, target: &Target) -> Result<Option<String>, Failure> {
    let (mut nodes, mut wards) = (Vec::new(), Vec::new());
    for name in &target.names {
        match resolve::subject(fleet, name)? {
            Subject::Ward(ward) => wards.push(path(ward)),
            Subject::Node(node) => {
                let name = name_of(node);
                if let Some(ward) = fleet.wards.iter().find(|ward| short_name(ward) == name) {
                    return Err(Failure::usage(format!(
                        "{name:?} is a node and a ward; use `wardkeep node restart {}` or `wardkeep ward restart {}`",
                        quoted(name),
                        quoted(&path(ward))
                    )));
                }
                nodes.push(name.to_owned());
            }
        }
    }
    match (nodes.into_iter().next(), wards.first()) {
        (Some(node), Some(ward)) => {
            Err(Failure::usage(format!("{node} is a node and {ward} is a ward: restart one kind at a time")))
        }
        (node, _) => Ok(node),
    }
}

/// The targets of a change, which are known to be wards.
fn as_wards(target: &Target) -> WardTarget {
    WardTarget {
        wards: target.names.clone(),
        all: false,
        of: OfNodes::default(),
        change: target.change.clone(),
    }
}

/// The targets of a change, which must be wards.
fn wards(fleet: &Fleet, target: &Target, verb: &str) -> Result<WardTarget, Failure> {
    let Some(node) = first_node(fleet, target)? else {
        return Ok(as_wards(target));
    };
    let (instead, does) = match verb {
        "stop" => ("drain", "takes it out of service"),
        _ => ("restart", "starts it again, through its launcher if it has one"),
    };
    Err(Failure::usage(format!(
        "{node} is a node, and `{verb}` is for wards; `wardkeep node {instead} {}` {does}",
        quoted(&node)
    )))
}

async fn show(session: &Session, fleet: &Fleet, name: String) -> Result<Exit, Failure> {
    let may_be_id = name.len() >= 8 && name.chars().all(|c| c.is_ascii_hexdigit() || matches!(c, '-' | '…'));
    match resolve::subject(fleet, &name) {
        Ok(Subject::Node(_)) => node::run(session, &NodeCommand::Show { node: name }).await,
        Ok(Subject::Ward(_)) => ward::run(session, &WardCommand::Show { ward: name }).await,
        Err(_) if fleet.wards.iter().any(|ward| short_name(ward) == name) => {
            ward::run(session, &WardCommand::Show { ward: name }).await
        }
        Err(failure) if failure.exit != Exit::NotFound => Err(failure),
        Err(_) if resolve::group(fleet, &name).is_ok() => {
            group::run(session, &GroupCommand::Show { group: name }).await
        }
        Err(_) if may_be_id => error::run(session, &ErrorCommand::Show { id: name }).await,
        Err(failure) => Err(failure),
    }
}
