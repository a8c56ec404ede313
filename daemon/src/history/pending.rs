//! Pending commands: decisions whose effect has not been seen yet. They are stored so that a supervisor that
//! was killed continues them, and carries out each only once.
//!
//! A ward has at most one pending command, and a node at most one per [`Lane`]. A newer command replaces the
//! older one.

/// What a command is to achieve. The history stores the names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum CommandKind {
    /// The ward runs in a later incarnation than the one named.
    Restart,
    /// The same, because another ward of its group failed.
    RestartWithGroup,
    /// The incarnation named has ended, and the ward stays down.
    Stop,
    /// A launcher has started a new process for the node.
    Launch,
    /// The node has re-executed itself, which gives it a new boot ID.
    RestartNode,
    /// The node takes no new calls.
    Drain,
    /// The node takes calls again.
    Undrain,
}

/// What a command is about. A newer command replaces an older one in the same lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Ward,
    Process,
    Drain,
}

impl CommandKind {
    /// Whether it is to start a new incarnation of a ward.
    pub(crate) fn is_restart(self) -> bool {
        matches!(self, CommandKind::Restart | CommandKind::RestartWithGroup)
    }

    /// Whether it is a command from an operator to a node. The node may never have received it.
    pub(crate) fn is_order(self) -> bool {
        matches!(self, CommandKind::RestartNode | CommandKind::Drain | CommandKind::Undrain)
    }

    pub(crate) fn lane(self) -> Lane {
        match self {
            CommandKind::Restart | CommandKind::RestartWithGroup | CommandKind::Stop => Lane::Ward,
            CommandKind::Launch | CommandKind::RestartNode => Lane::Process,
            CommandKind::Drain | CommandKind::Undrain => Lane::Drain,
        }
    }
}

/// A decision whose effect has not been seen yet.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PendingCommand {
    /// Unique ID, never reused. `PendingCommands::open` assigns it.
    pub(crate) id: u64,
    pub(crate) aim: CommandKind,
    pub(crate) node: String,
    /// Empty if the command is for the node itself.
    pub(crate) ward: String,
    /// The incarnation that ended or is to end. For the restart of a node: 1 if it keeps its drain.
    pub(crate) incarnation: u64,
    /// Boot ID of the node at the time of the decision.
    pub(crate) boot: String,
    /// The steward decided it and counted it towards the restart limit of the ward's group.
    pub(crate) counted: bool,
    /// An operator asked for it.
    pub(crate) asked: bool,
    /// How long the node may drain, in milliseconds.
    pub(crate) drain_ms: Option<i64>,
    pub(crate) decided_at: Millis,
    /// The command is not carried out before this time.
    pub(crate) due_at: Millis,
    pub(crate) reason: String,
    /// Who asked for it. Empty if the steward decided it.
    pub(crate) actor: String,
    pub(crate) error_id: String,
    pub(crate) traceparent: String,
    pub(crate) epoch: u64,
}

/// Milliseconds since 1970, UTC.
pub(crate) type Millis = i64;

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{fleet::outbox::PendingCommands, history::store::Change};

    pub(crate) fn intent(aim: CommandKind, ward: &str, incarnation: u64) -> PendingCommand {
        PendingCommand {
            id: 0,
            aim,
            node: "n".into(),
            ward: ward.into(),
            incarnation,
            boot: "b".into(),
            counted: true,
            asked: false,
            drain_ms: None,
            decided_at: 1_000,
            due_at: 1_200,
            reason: "it panicked".into(),
            actor: String::new(),
            error_id: "e".into(),
            traceparent: String::new(),
            epoch: 7,
        }
    }

    #[test]
    fn a_ward_has_one_pending_command_and_a_newer_one_replaces_it() {
        let mut intents = PendingCommands::default();
        assert_eq!(intents.open(intent(CommandKind::Restart, "w", 3)).len(), 1);
        // The same command with another due time.
        let changes = intents.open(PendingCommand { due_at: 9_000, ..intent(CommandKind::Restart, "w", 3) });
        assert!(
            matches!(&changes[..], [Change::Open(PendingCommand { id: 1, due_at: 9_000, .. })]),
            "{changes:?}"
        );
        let changes = intents.open(intent(CommandKind::Stop, "w", 3));
        assert!(
            matches!(&changes[..], [Change::Close { id: 1, .. }, Change::Open(PendingCommand { id: 2, .. })]),
            "{changes:?}"
        );
        assert_eq!(intents.take("n", "w", Lane::Ward).map(|intent| intent.id), Some(2));
        assert_eq!(intents.take("n", "w", Lane::Ward), None);
    }

    #[test]
    fn a_node_can_be_drained_while_it_is_restarted() {
        let mut intents =
            PendingCommands::new(vec![PendingCommand { id: 4, ..intent(CommandKind::Drain, "", 0) }], 9);
        assert!(matches!(
            &intents.open(intent(CommandKind::RestartNode, "", 0))[..],
            [Change::Open(PendingCommand { id: 10, .. })]
        ));
        intents.open(intent(CommandKind::Restart, "w", 1));
        assert_eq!(intents.of_node("n").len(), 3);
        assert!(intents.of_node("m").is_empty());
    }

    #[test]
    fn aims_are_stored_as_words() {
        let all = [
            (CommandKind::Restart, "restart"),
            (CommandKind::RestartWithGroup, "restart_with_group"),
            (CommandKind::Stop, "stop"),
            (CommandKind::Launch, "launch"),
            (CommandKind::RestartNode, "restart_node"),
            (CommandKind::Drain, "drain"),
            (CommandKind::Undrain, "undrain"),
        ];
        for (aim, word) in all {
            assert_eq!((<&str>::from(aim), word.parse::<CommandKind>().ok()), (word, Some(aim)));
        }
        assert_eq!("nonsense".parse::<CommandKind>().ok(), None);
    }
}
