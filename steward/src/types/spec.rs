//! Settings: how wards, groups and the fleet are supervised.

use std::{sync::Arc, time::Duration};

/// OTP's restart types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Restart {
    /// Always restarted.
    #[default]
    Permanent,
    /// Restarted unless it ended without an error.
    Transient,
    /// Never restarted.
    Temporary,
}

/// OTP's strategies: which members of a group are restarted when one of them fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Strategy {
    /// Only the one that failed.
    #[default]
    OneForOne,
    /// All members of the group.
    OneForAll,
    /// The one that failed, and those that start after it.
    RestForOne,
}

/// OTP's automatic shutdown: whether a group ends when its significant members have ended on their own and
/// are not restarted. The other members are then stopped in reverse start order. They stay down until the
/// parent restarts the group or an operator starts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum AutoShutdown {
    /// The group does not end.
    #[default]
    Never,
    /// The group ends when one significant member has ended.
    AnySignificant,
    /// The group ends when all significant members have ended.
    AllSignificant,
}

/// What happens when a group without a parent gives up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Escalate {
    /// The process of its node is restarted. This needs a group whose wards are all on one node, a failed
    /// ward that runs [in the node's process](WardSpec::in_process), and a node that can be restarted. There
    /// must also have been no such restart recently, of this node ([`Config::escalation_pause`]) or of any
    /// other ([`Config::escalation_gap`]). Otherwise the group is quarantined.
    #[default]
    Node,
    /// The group is quarantined.
    Quarantine,
}

/// How a ward is supervised.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WardSpec {
    /// Name, unique on its node.
    pub name: Arc<str>,
    /// Its group. `None` if it is supervised on its own, with [`INTENSITY`], [`PERIOD`] and the default
    /// [`Backoff`].
    pub group: Option<Arc<str>>,
    /// Whether it is restarted when it ends.
    pub restart: Restart,
    /// Maximum duration of a unit of work. A ward that exceeds it counts as stalled. `None`: no limit.
    pub stall_timeout: Option<Duration>,
    /// Maximum time between two pulses. `None`: the ward need not pulse.
    pub pulse_timeout: Option<Duration>,
    /// Maximum time from start to ready. `None`: no limit.
    pub start_timeout: Option<Duration>,
    /// How long a stop may take before the ward is stopped by force. `ZERO` is OTP's `brutal_kill`, `MAX` its
    /// `infinity`.
    pub grace: Duration,
    /// The ward is started only by an operator, not with its node.
    pub manual_start: bool,
    /// The ward counts for the [`AutoShutdown`] of its group. No effect for permanent wards.
    pub significant: bool,
    /// The ward runs in the process of its node (a task or a service), not in a process of its own.
    pub in_process: bool,
}

impl WardSpec {
    /// Creates the spec of a permanent ward in its node's process, without timeouts and with a grace of 5 s.
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self {
            name: name.into(),
            group: None,
            restart: Restart::Permanent,
            stall_timeout: None,
            pulse_timeout: None,
            start_timeout: None,
            grace: Duration::from_secs(5),
            manual_start: false,
            significant: false,
            in_process: true,
        }
    }
}

/// Number of restarts allowed within [`PERIOD`], for wards without a group and for groups that do not set it.
pub const INTENSITY: u32 = 5;
/// See [`INTENSITY`].
pub const PERIOD: Duration = Duration::from_secs(30);

/// Wards that share a restart strategy and a restart limit.
///
/// A group can be a member of another one, its `parent`. There, its place in the start order is that of its
/// first ward. If the group gives up or shuts down, its parent treats it as a member that ended without an
/// error (OTP's exit reason `shutdown`). If it is permanent, it is restarted as a whole, with its restart
/// count reset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSpec {
    /// Name.
    pub name: Arc<str>,
    /// Which members are restarted together.
    pub strategy: Strategy,
    /// Maximum number of restarts in `period`. If there are more, the group gives up.
    pub intensity: u32,
    /// See `intensity`.
    pub period: Duration,
    /// Delays between restarts.
    pub backoff: Backoff,
    /// The group that contains this one. Ignored if it would form a cycle or nest groups more than 16 deep.
    pub parent: Option<Arc<str>>,
    /// Whether its parent restarts it when it ends.
    pub restart: Restart,
    /// The group counts for the [`AutoShutdown`] of its parent. No effect for permanent groups.
    pub significant: bool,
    /// Whether the group ends when its significant members have ended.
    pub auto_shutdown: AutoShutdown,
    /// What happens when the group gives up. Only for groups without a parent.
    pub escalate: Escalate,
}

impl GroupSpec {
    /// Creates a permanent one-for-one group without a parent: 5 restarts in 30 s, default backoff,
    /// [`Escalate::Node`].
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self {
            name: name.into(),
            strategy: Strategy::OneForOne,
            intensity: INTENSITY,
            period: PERIOD,
            backoff: Backoff::default(),
            parent: None,
            restart: Restart::Permanent,
            significant: false,
            auto_shutdown: AutoShutdown::Never,
            escalate: Escalate::Node,
        }
    }
}

/// The delay before a restart. There is none before the first restart in a row. The second one waits `first`,
/// and the delay then doubles up to `max`. Jitter shortens each delay by up to a half. After `reset` without
/// a failure, the next restart is again a first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// Delay before the second restart in a row.
    pub first: Duration,
    /// Maximum delay.
    pub max: Duration,
    /// Time without a failure after which the count starts from the beginning.
    pub reset: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            first: Duration::from_millis(200),
            max: Duration::from_secs(30),
            reset: Duration::from_mins(1),
        }
    }
}

/// Settings for the whole fleet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Config {
    /// Interval at which nodes report.
    pub pulse_interval: Duration,
    /// A node is never judged unreachable after a shorter silence.
    pub silence_floor: Duration,
    /// A node is always judged unreachable after a longer silence.
    pub silence_ceiling: Duration,
    /// Between the two, a node is judged unreachable when the suspicion level phi reaches this value
    /// (Hayashibara et al. 2004).
    pub phi_threshold: f64,
    /// The async runtime of a node counts as stalled if it has not run a probe for this long after it was
    /// due.
    pub runtime_stall: Duration,
    /// Restart budget of the fleet: how many restarts may happen at once.
    pub restart_burst: u32,
    /// Interval at which the budget allows one more restart. Restarts over budget wait.
    pub restart_refill: Duration,
    /// An unreachable node with a launcher is launched again after this silence.
    pub relaunch_after: Duration,
    /// Minimum time between two restarts of a node by escalation (see [`Escalate`]).
    pub escalation_pause: Duration,
    /// Minimum time between two restarts by escalation in the whole fleet.
    pub escalation_gap: Duration,
    /// A node is restarted when abandoned wards block more of its threads than this. It is also restarted
    /// with fewer, if its async runtime is stuck.
    pub leaked_threads: u32,
    /// How long a launched process may take to connect. After that it is launched again.
    pub attend_timeout: Duration,
    /// A node that left for good is removed after this time.
    pub forget_left_after: Duration,
    /// A longer gap between two steps means that the steward itself was late, if something was due in it.
    pub own_lateness: Duration,
    /// Seed of the jitter.
    pub seed: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            pulse_interval: Duration::from_millis(500),
            silence_floor: Duration::from_millis(1_500),
            silence_ceiling: Duration::from_millis(2_500),
            phi_threshold: 8.0,
            runtime_stall: Duration::from_secs(2),
            restart_burst: 50,
            restart_refill: Duration::from_millis(100),
            relaunch_after: Duration::from_secs(15),
            escalation_pause: Duration::from_hours(1),
            escalation_gap: Duration::from_mins(5),
            leaked_threads: 16,
            attend_timeout: Duration::from_mins(1),
            forget_left_after: Duration::from_hours(1),
            own_lateness: Duration::from_secs(1),
            seed: 0,
        }
    }
}
