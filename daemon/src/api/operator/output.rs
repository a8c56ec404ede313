//! Reads the output of a ward for an operator, for as long as the operator wants it.

use std::time::Duration;

use tokio::{
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    time::{sleep, timeout},
};
use wardkeep_proto::{Error, v1};

use crate::{
    error::SupervisorError,
    fleet::messages::{FleetMessage, OutputAnswer, OutputRequest},
};

/// How long a node waits for new output before it answers that there is none.
const LONG_POLL: Duration = Duration::from_secs(10);

/// How much longer its answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait before a disconnected node is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// One reader of output.
pub(crate) struct Reader {
    fleet: mpsc::Sender<FleetMessage>,
    wanted: OutputRequest,
    follow: bool,
    /// The last line to read. Only set if the reader does not follow.
    until: Option<u64>,
    /// Whether the reader continues from an earlier supervisor and has read nothing from this one yet.
    resumed: bool,
    _seat: OwnedSemaphorePermit,
}

impl Reader {
    pub(crate) fn new(
        fleet: mpsc::Sender<FleetMessage>,
        request: v1::WatchOutputRequest,
        seat: OwnedSemaphorePermit,
    ) -> Self {
        let v1::WatchOutputRequest { node, ward, follow, newest, after_sequence, boot_id, since } = request;
        let boot = boot_id.parse().ok();
        let after = if boot.is_some() { after_sequence } else { 0 };
        let wanted = OutputRequest { node, ward, newest, boot, after, since, ..OutputRequest::default() };
        Self { fleet, resumed: wanted.boot.is_some(), wanted, follow, until: None, _seat: seat }
    }

    /// The next lines. `None` if everything has been read.
    pub(crate) async fn next(&mut self) -> Result<Option<v1::WardOutput>, Error> {
        loop {
            if self.until.is_some_and(|until| self.wanted.after >= until) {
                return Ok(None);
            }
            let begun = self.wanted.boot.is_some();
            let output = match self.ask().await {
                Ok((boot, output)) => {
                    (self.wanted.boot, self.resumed) = (Some(boot), false);
                    output
                }
                // A reader that follows waits for the node to come back.
                Err(error) if self.follow && begun && self.will_pass(&error) => {
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            if let Some(error) = output.error {
                return Err(Error::from_proto(error));
            }
            (self.wanted.newest, self.wanted.wait) =
                (0, if self.follow { LONG_POLL } else { Duration::ZERO });
            self.wanted.since = None;
            let last = output.lines.last().map(|line| line.sequence);
            self.wanted.after = last.unwrap_or(output.newest_sequence);
            if !self.follow {
                let until = *self.until.get_or_insert(output.newest_sequence);
                // Later lines were not asked for, and a node that sends no lines has no more.
                if last.is_none() {
                    self.wanted.after = until;
                }
            }
            if last.is_some() || output.dropped > 0 {
                let boot_id = self.wanted.boot.map_or_default(|boot| boot.to_string());
                return Ok(Some(v1::WardOutput { lines: output.lines, dropped: output.dropped, boot_id }));
            }
        }
    }

    /// Whether it is worth trying again.
    fn will_pass(&self, error: &Error) -> bool {
        // Nodes may still be on their way to a supervisor that has just started.
        let unknown_yet = self.resumed && error.reason() == "NO_SUCH_NODE";
        unknown_yet || matches!(error.reason(), "NOT_ATTENDING" | "NOT_SEEN")
    }

    async fn ask(&self) -> OutputAnswer {
        let (answer, answered) = oneshot::channel();
        let question = FleetMessage::ReadOutput { wanted: self.wanted.clone(), answer };
        self.fleet.send(question).await.map_err(|_| SupervisorError::ShuttingDown)?;
        let patience = self.wanted.wait + ANSWER_TIMEOUT;
        match timeout(patience, answered).await {
            Ok(Ok(answer)) => answer,
            // The node's session has ended.
            Ok(Err(_)) => Err(SupervisorError::NotAttending(self.wanted.node.clone()).into()),
            Err(_) => {
                let what = format!("output of {}/{}", self.wanted.node, self.wanted.ward);
                Err(SupervisorError::NotSeen { what, waited: patience }.into())
            }
        }
    }
}
