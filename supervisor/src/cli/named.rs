//! Commands without `node` or `ward`: `restart x` runs `node restart` or `ward restart`, depending on what
//! `x` is.

use std::time::Duration;

use wardkeep_console::operator::{
    exit::{Exit, Failure},
    resolve::{self, Subject},
    session::Session,
};
use wardkeep_proto::v1::Fleet;
use wardkeep_report::{
    format::quoted,
    names::{name_of, path, replicas},
};

use crate::cli::{
    args::{DrainLimit, ErrorCommand, GroupCommand, Target, Verb, WardTarget, list::OfNodes},
    error, group, node,
    ward::{self, Action},
};

/// Finds out what the name belongs to, and runs the matching command.
///
/// # Errors
/// Fails if the supervisor does not answer, if the name is not known, or if the command fails.
pub(crate) async fn run(session: &Session, verb: &Verb) -> Result<Exit, Failure> {
    let (_, fleet) = session.fleet().await?;
    let (action, target) = match verb {
        Verb::Show { name } => return show(session, &fleet, name).await,
        Verb::Start(target) => (Action::Start, target),
        Verb::Stop(target) => (Action::Stop, target),
        Verb::Restart(target) => {
            (Action::Restart { together: false, force: false, stop_first: false }, target)
        }
    };
    let Target { names, change } = target;
    let Some(node) = first_node(&fleet, target)? else {
        let wards =
            WardTarget { wards: names.clone(), all: false, of: OfNodes::default(), change: change.clone() };
        return ward::change_wards(session, action, &wards).await;
    };

    let (verb, instead, does) = match action {
        Action::Start => ("start", "restart", "starts it again, through its launcher if it has one"),
        Action::Stop => ("stop", "drain", "takes it out of service"),
        _ => {
            let restart = node::Action::Restart { keep_drain: false, batch: 1, pause: Duration::ZERO };
            return node::change_nodes(session, restart, names, change, &DrainLimit::default()).await;
        }
    };
    let remedy = format!("`wardkeep node {instead} {}` {does}", quoted(&node));
    Err(Failure::usage(format!("{node} is a node, and `{verb}` is for wards; {remedy}")))
}

/// The first node among the targets of a change. `None`: they are wards. They are never both.
fn first_node(fleet: &Fleet, target: &Target) -> Result<Option<String>, Failure> {
    let (mut nodes, mut wards) = (Vec::new(), Vec::new());
    for name in &target.names {
        match resolve::subject(fleet, name)? {
            Subject::Ward(ward) => wards.push(path(ward)),
            Subject::Node(node) => {
                let name = name_of(node);
                if let Some(ward) = replicas(fleet, name).next() {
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

async fn show(session: &Session, fleet: &Fleet, name: &str) -> Result<Exit, Failure> {
    let may_be_id = name.len() >= 8 && name.chars().all(|c| c.is_ascii_hexdigit() || matches!(c, '-' | '…'));
    match resolve::subject(fleet, name) {
        Ok(Subject::Node(_)) => node::show(session, name).await,
        Ok(Subject::Ward(_)) => ward::show(session, name).await,
        Err(_) if replicas(fleet, name).next().is_some() => ward::show(session, name).await,
        Err(failure) if failure.exit != Exit::NotFound => Err(failure),
        Err(_) if resolve::group(fleet, name).is_ok() => {
            group::run(session, &GroupCommand::Show { group: name.to_owned() }).await
        }
        Err(_) if may_be_id => error::run(session, &ErrorCommand::Show { id: name.to_owned() }).await,
        Err(failure) => Err(failure),
    }
}
