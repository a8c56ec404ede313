//! Hooks for tests of the node: faults that can be built in, and a view of whose commands it follows.

use std::sync::Arc;

/// The hooks that a test has set.
#[derive(Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) obeyed: Option<Arc<dyn Fn(u64) + Send + Sync>>,
    pub(crate) flaw: Option<Flaw>,
    /// Other processes may have nodes with the same name and the same supervisor.
    pub(crate) is_simulated: bool,
    /// The node starts no processes.
    pub(crate) skips_scans: bool,
}

impl Hooks {
    /// Tells the test that the node accepts a supervisor with this epoch, or is about to carry out its
    /// command.
    pub(crate) fn obeyed(&self, epoch: u64) {
        if let Some(obeyed) = &self.obeyed {
            obeyed(epoch);
        }
    }

    pub(crate) fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }
}

/// A fault to build into a node, to check that a test finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flaw {
    /// The node accepts any supervisor, even if it has seen a higher epoch.
    ForgetsEpochs,
    /// The node reports a ward as stopped as soon as it starts to stop it.
    HurriesStops,
}
