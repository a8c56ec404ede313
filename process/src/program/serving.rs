//! The settings of a program that gets its calls through the node.

use std::time::Duration;

use super::Program;
use crate::{Listen, Protocol, Serve};

impl Program {
    /// The program serves gRPC, and gets its calls through the node, like a service ward. It is
    /// ready when its health service or its reflection answers.
    #[must_use]
    pub fn serves(mut self, serve: Serve) -> Self {
        self.serve = Some(serve);
        self
    }

    /// Says how many calls each copy of a program that [serves](Self::serves) handles at once. Further calls then wait in one
    /// queue for the next free worker. A stream has its worker until it ends.
    #[must_use]
    pub fn workers(mut self, workers: std::num::NonZeroU16) -> Self {
        self.workers = Some(workers.get().into());
        self
    }

    /// Says that a program that [serves](Self::serves) cannot run twice on a node. With one copy, a restart stops it first
    /// anyway, and calls wait for the new process. With this, its deploys have no trial even if several nodes have it.
    #[must_use]
    pub fn stop_first(mut self) -> Self {
        self.stop_first = Some(true);
        self
    }

    /// Says that the only copy of a program that [serves](Self::serves) may run twice for a while: it keeps no data, sessions or
    /// timers in its memory. A restart then starts the new process first, and a deploy has a trial.
    #[must_use]
    pub fn start_first(mut self) -> Self {
        self.stop_first = Some(false);
        self
    }

    /// Lets other machines reach the port of each copy, if the program listens on all addresses. They then pass by the node.
    #[must_use]
    pub fn open_port(mut self) -> Self {
        self.has_open_port = true;
        self
    }

    /// Whether the old process has to end before the new one starts, if so many copies are wanted.
    #[doc(hidden)]
    pub fn stops_first(&self, copies: usize) -> bool {
        self.cannot_run_twice() || self.stop_first.is_none() && copies <= 1 && self.protocol != Protocol::None
    }

    #[doc(hidden)]
    pub fn cannot_run_twice(&self) -> bool {
        self.stop_first == Some(true)
            || self.serve.as_ref().is_some_and(|it| matches!(it.listen, Listen::Fixed(_)))
    }

    /// Refuses a call that has waited in the ward's queue for this long. Default: 30 s, or no limit if the ward has a
    /// [`concurrency`](Serve::concurrency).
    #[must_use]
    pub fn max_wait(mut self, max_wait: Duration) -> Self {
        self.max_wait = Some(max_wait);
        self
    }

    #[doc(hidden)]
    pub fn is_http(&self) -> bool {
        self.serve.is_some() && matches!(self.protocol, Protocol::Http1 | Protocol::Http2)
    }

    /// Whether its copies are processes that get no calls.
    #[doc(hidden)]
    pub fn is_background(&self) -> bool {
        self.serve.is_some() && self.protocol == Protocol::None && self.engine.is_none()
    }

    /// `None` if it gets no calls through the node.
    #[doc(hidden)]
    pub fn served(&self) -> Option<&Serve> {
        if self.is_background() { None } else { self.serve.as_ref() }
    }
}
