//! Brings the fleet up to date with what was decided elsewhere: by a node's own steward while it was alone,
//! and by an earlier supervisor.

use std::time::Duration;

use chrono::Utc;
use wardkeep_proto::{
    date,
    v1::{self, EventKind, WardState},
};
use wardkeep_report::names::short_name;
use wardkeep_steward::{Event, Steward, Time, WardId};

use crate::{
    failpoint,
    fleet::{
        decision::{Decision, Requester},
        node_record::{NodeRecord, live_ward},
        outbox::PendingCommands,
    },
    history::{
        pending::{CommandKind, PendingCommand},
        recall::cause,
    },
};

/// How long an operator's order is repeated whenever its node reconnects. The time that the node may take to
/// drain is added. By then, whoever gave the order has long seen that it had no effect.
const ORDER_TIMEOUT_MS: i64 = 15 * 60 * 1_000;

/// What a node's own steward did, as far as it is new: events for the history, and the restarts among them
/// for the steward, because they count towards the limits. `known` is the sequence number of the latest event
/// that was imported before, and `now` the time on the steward's clock.
pub(crate) fn import(
    node: &NodeRecord,
    hello: &v1::Hello,
    known: u64,
    now: Time,
) -> (Vec<v1::Event>, Vec<Event>) {
    let (mut events, mut restarts) = (Vec::new(), Vec::new());
    // This and the times of the events are on the node's clock, so ages are right even if that clock is wrong.
    let sent = date(hello.at).unwrap_or_else(Utc::now);
    // A node that does not number its events sends each of them only once.
    for event in hello.history.iter().filter(|event| event.sequence == 0 || event.sequence > known) {
        let is_restart = matches!(event.kind(), EventKind::WardRestart | EventKind::GroupRestart);
        let decision = event.decision.as_ref().filter(|_| is_restart);
        restarts.extend(decision.map(|decision| {
            let at = date(event.at).unwrap_or(sent);
            Event::RestartTold {
                ward: WardId::new(node.info.name.as_str(), event.ward.as_str()),
                group: (event.kind() == EventKind::GroupRestart).then(|| event.group.as_str().into()),
                counts_for: (!decision.group.is_empty()).then(|| decision.group.as_str().into()),
                inner_groups: decision.groups.iter().map(|group| group.as_str().into()).collect(),
                at: now.saturating_sub(sent.signed_duration_since(at).to_std().unwrap_or_default()),
            }
        }));
        events.push(v1::Event {
            at: node.clock.to_local(event.at),
            node: node.info.name.clone(),
            text: format!("{} (by the node's own steward)", event.text),
            group: if event.group.is_empty() { node.group(&event.ward) } else { event.group.clone() },
            decision: decision.cloned(),
            boot_id: node.info.boot_id.clone(),
            evidence: None,
            ..event.clone()
        });
    }
    (events, restarts)
}

/// How the intent about a ward has ended, if the ward's new state shows it.
pub(crate) fn effect(intent: &PendingCommand, change: &v1::WardChange) -> Option<String> {
    let n = change.incarnation;
    let ended = change.exit.is_some();
    if intent.aim == CommandKind::Stop {
        return (ended && n >= intent.incarnation).then(|| format!("incarnation {n} ended"));
    }
    let outcome = match change.state() {
        _ if n <= intent.incarnation => return None,
        WardState::Running => format!("incarnation {n} is running"),
        _ if ended => format!("incarnation {n} started and ended"),
        _ => return None,
    };
    failpoint::reach("restart-effect");
    Some(outcome)
}

/// How an intent about a node that has just connected has ended, if it has taken effect or no longer can.
/// `epoch` is that of this supervisor.
pub(crate) fn outcome(intent: &PendingCommand, hello: &v1::Hello, boot: &str, epoch: u64) -> Option<String> {
    let new_boot = (intent.boot != boot).then(|| format!("boot {boot} has connected"));
    match intent.aim {
        CommandKind::RestartNode => new_boot,
        CommandKind::Launch => new_boot.or_else(|| Some("the same process has connected again".to_owned())),
        CommandKind::Drain | CommandKind::Undrain => {
            let seen = hello.draining == (intent.aim == CommandKind::Drain);
            if seen { Some("the node reports it".to_owned()) } else { new_boot }
        }
        CommandKind::Restart | CommandKind::RestartWithGroup | CommandKind::Stop => match new_boot {
            Some(new_boot) => Some(format!("its process is gone: {new_boot}")),
            None => ward_outcome(intent, hello, epoch),
        },
    }
}

fn ward_outcome(intent: &PendingCommand, hello: &v1::Hello, epoch: u64) -> Option<String> {
    let Some(ward) = hello.wards.iter().find(|ward| short_name(ward) == intent.ward) else {
        return Some("its node no longer hosts it".to_owned());
    };
    let n = ward.incarnation;
    let is_up = matches!(ward.state(), WardState::Starting | WardState::Running);
    if n > intent.incarnation {
        return Some(format!("its node connected with incarnation {n}"));
    }
    if intent.aim == CommandKind::Stop && !is_up && ward.state() != WardState::Stopping {
        return Some(format!("incarnation {n} had ended when its node connected"));
    }
    // The group did not wait for this ward, and does not come back to it.
    let left_out = is_up && intent.aim == CommandKind::RestartWithGroup && intent.epoch == epoch;
    left_out.then(|| "its group was restarted while its node was disconnected".to_owned())
}

/// Continues a decision about a node that has just connected, if the steward does not do that by itself:
///
/// * Orders for the node that are still open. They may have been lost with the session they were sent in.
/// * What an earlier supervisor decided: restarts that operators requested, and wards that were to be stopped
///   for their group.
pub(crate) fn resume(
    intent: PendingCommand,
    node: &NodeRecord,
    steward: &Steward,
    epoch: u64,
) -> Option<Decision> {
    let ward = WardId::new(intent.node.as_str(), intent.ward.as_str());
    let known = node.ward(&intent.ward);
    match intent.aim {
        CommandKind::RestartNode | CommandKind::Drain | CommandKind::Undrain => Some(repeat(intent, epoch)),
        // Its group is being restarted, which includes this ward.
        _ if steward.is_planned(&ward) => None,
        CommandKind::Restart | CommandKind::RestartWithGroup if intent.epoch < epoch => {
            resume_restart(intent, ward, known?)
        }
        // The steward itself stops the wards that have to stay down. A ward that it keeps running need not
        // stop any more.
        CommandKind::Stop => {
            live_ward(steward, &ward).map(|_| settle(intent, "it need not be stopped any more"))
        }
        // The steward repeats its own restarts, and the launcher takes care of processes.
        _ => None,
    }
}

/// Continues a restart that an earlier supervisor decided.
fn resume_restart(intent: PendingCommand, ward: WardId, known: &v1::Ward) -> Option<Decision> {
    let cause = cause(&intent);
    let event = match known.state() {
        // The node never received the start that an operator requested. It still reports the ward as held
        // down, and the steward has adopted that, so the start has to be requested again.
        WardState::Stopped | WardState::Quarantined if known.held && intent.asked => {
            Event::StartWard { ward, cause }
        }
        // The node holds the ward down, so only an operator can start it.
        WardState::Stopped | WardState::Quarantined if known.held => {
            return Some(settle(intent, "it stays down until an operator starts it"));
        }
        // The steward knows about this restart and starts the ward when it is due.
        WardState::Stopped | WardState::Backoff | WardState::Quarantined => return None,
        _ if intent.asked || intent.aim == CommandKind::RestartWithGroup => {
            Event::RestartWard { ward, cause }
        }
        WardState::Stopping => return None,
        // Another steward found this ward unhealthy. This one judges for itself.
        _ => return Some(settle(intent, "it is still running, and the new steward supervises it")),
    };
    Some(Decision::Step {
        event,
        requester: Requester { actor: intent.actor, resumed: true, ..Requester::default() },
    })
}

fn settle(intent: PendingCommand, outcome: &str) -> Decision {
    Decision::Settle { intent, outcome: outcome.to_owned() }
}

/// Sends an order again. A node that has restarted since would have closed the order, so no node restarts
/// twice for it.
fn repeat(order: PendingCommand, epoch: u64) -> Decision {
    let (name, mut cause) = (order_name(order.aim), cause(&order));
    let text = if order.epoch < epoch {
        format!("resumed the {name}: {}", cause.reason)
    } else {
        cause.reason.clone_from(&order.reason);
        format!("repeated the {name}, because the node may not have received it: {}", cause.reason)
    };
    let order = PendingCommand { epoch, ..order };
    Decision::Order { order, kind: EventKind::Steward, text, cause }
}

/// Gives up on orders whose effect has not been seen in time. Has to be called regularly.
pub(crate) fn expire_orders(intents: &PendingCommands) -> Vec<Decision> {
    let now = Utc::now().timestamp_millis();
    let timeout =
        |order: &PendingCommand| ORDER_TIMEOUT_MS.saturating_add(order.drain_ms.unwrap_or(0).max(0));
    let overdue = intents.orders().filter(|order| now.saturating_sub(order.decided_at) > timeout(order));
    let give_up = |order: &PendingCommand| {
        let within = Duration::from_millis(timeout(order).unsigned_abs());
        let outcome = format!("it has not taken effect within {}", humantime::format_duration(within));
        let text = format!("gave up on the {}: {outcome}; request it again", order_name(order.aim));
        let (node, actor) = (order.node.as_str().into(), order.actor.clone());
        let record = Decision::Record { kind: EventKind::Steward, node, text, actor };
        [record, Decision::Settle { intent: order.clone(), outcome }]
    };
    overdue.flat_map(give_up).collect()
}

/// The name of an order, for events.
pub(crate) fn order_name(aim: CommandKind) -> &'static str {
    match aim {
        CommandKind::RestartNode => "restart in place",
        CommandKind::Drain => "drain",
        CommandKind::Undrain => "undrain",
        CommandKind::Restart | CommandKind::RestartWithGroup | CommandKind::Stop | CommandKind::Launch => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn intent(aim: CommandKind, incarnation: u64) -> PendingCommand {
        PendingCommand {
            id: 1,
            aim,
            node: "n".into(),
            ward: "w".into(),
            incarnation,
            boot: "b".into(),
            counted: true,
            asked: false,
            drain_ms: None,
            decided_at: 0,
            due_at: 0,
            reason: String::new(),
            actor: String::new(),
            error_id: String::new(),
            traceparent: String::new(),
            epoch: 1,
        }
    }

    fn hello(state: WardState, incarnation: u64, draining: bool) -> v1::Hello {
        let spec = Some(v1::WardSpec { name: "w".into(), ..Default::default() });
        let ward = v1::Ward { spec, state: state.into(), incarnation, ..Default::default() };
        v1::Hello { wards: vec![ward], draining, ..Default::default() }
    }

    #[test]
    fn a_restart_is_complete_when_the_ward_has_a_newer_incarnation() {
        let seen = |state, n, boot| {
            outcome(&intent(CommandKind::Restart, 3), &hello(state, n, false), boot, 2).is_some()
        };
        assert!(seen(WardState::Running, 4, "b") && seen(WardState::Stopped, 4, "b"));
        assert!(!seen(WardState::Running, 3, "b") && !seen(WardState::Stopped, 3, "b"));
        assert!(seen(WardState::Running, 1, "another"), "its process is gone");
        let nowhere = v1::Hello::default();
        assert!(outcome(&intent(CommandKind::Restart, 3), &nowhere, "b", 2).is_some());
    }

    #[test]
    fn a_stop_is_complete_when_the_incarnation_has_ended() {
        let seen =
            |state, n| outcome(&intent(CommandKind::Stop, 3), &hello(state, n, false), "b", 2).is_some();
        assert!(seen(WardState::Stopped, 3) && seen(WardState::Running, 4));
        assert!(!seen(WardState::Running, 3) && !seen(WardState::Stopping, 3));
    }

    #[test]
    fn a_node_has_restarted_when_its_boot_has_changed_and_drains_when_it_says_so() {
        let seen = |aim, draining, boot| {
            outcome(&intent(aim, 0), &hello(WardState::Running, 1, draining), boot, 2).is_some()
        };
        assert!(
            seen(CommandKind::RestartNode, false, "another") && !seen(CommandKind::RestartNode, false, "b")
        );
        assert!(seen(CommandKind::Drain, true, "b") && !seen(CommandKind::Drain, false, "b"));
        assert!(seen(CommandKind::Undrain, false, "b") && !seen(CommandKind::Undrain, true, "b"));
        assert!(seen(CommandKind::Launch, false, "b") && seen(CommandKind::Launch, false, "another"));
    }
}
