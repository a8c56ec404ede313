//! Sends the errors that a channel makes itself to the supervisor of its directory, so that `wardkeep error show` finds their
//! IDs. No call waits for that. While the supervisor is away, they wait in a bounded queue. A proxy's reports go the same way.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status};
use wardkeep_proto::{
    Error,
    context::Recorder,
    error::unsent::UnsentErrors,
    sync::Mutex,
    v1::{ErrorRecords, Proxy, operator_client::OperatorClient},
};
use wardkeep_transport::connection::StatusChannel;

/// Pause after each message, so that a flood of errors does not become a flood of calls. Nodes report as often.
const PAUSE: Duration = Duration::from_millis(50);
/// How long the supervisor may take to answer. A standby waits 2 s for a leader.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after the supervisor could not be reached.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Pause after the supervisor has refused a message. It is long, because each refusal is an error in its history.
pub(crate) const REFUSED_PAUSE: Duration = Duration::from_secs(600);
/// How long a channel that is closed waits for its last errors to be sent.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The errors of a channel that have not been sent yet.
#[derive(Default)]
pub(crate) struct ErrorReports {
    unsent: Mutex<UnsentErrors>,
    /// Whether errors wait or are being sent. It changes only while `unsent` is locked.
    is_busy: watch::Sender<bool>,
    /// The latest report, if the channel is that of a proxy.
    pub(crate) proxy: watch::Sender<Option<Proxy>>,
}

impl ErrorReports {
    pub(crate) fn recorder(self: Arc<Self>) -> Recorder {
        Recorder::new(move |record| {
            let mut unsent = self.unsent.lock();
            unsent.add(record, Instant::now());
            self.is_busy.send_if_modified(|is_busy| !std::mem::replace(is_busy, true));
        })
    }

    /// Waits a moment for the errors so far to be sent.
    pub(crate) async fn flush(&self) {
        _ = timeout(FLUSH_TIMEOUT, self.is_busy.subscribe().wait_for(|is_busy| !is_busy)).await;
    }

    /// Sends errors as they come. `uri` is the supervisor's address, for messages.
    pub(crate) async fn send(self: Arc<Self>, channel: StatusChannel, uri: String) {
        let mut supervisor = OperatorClient::new(channel);
        loop {
            let message = self.next().await;
            let sent = timeout(SEND_TIMEOUT, supervisor.record_errors(message.clone())).await;
            let pause = match sent {
                Ok(Ok(_)) => {
                    sleep(PAUSE).await;
                    continue;
                }
                Ok(Err(status)) if is_refusal(&status) => {
                    tracing::warn!(
                        directory = uri,
                        why = %Error::from_status(&status),
                        "the supervisor does not take the errors of this process; their IDs are only in this log"
                    );
                    REFUSED_PAUSE
                }
                // The follower of the directory logs that the supervisor is away.
                _ => RETRY_PAUSE,
            };
            self.unsent.lock().give_back(message);
            sleep(pause).await;
        }
    }

    /// Sends the reports of a proxy. One that does not arrive is not repeated, because the next one follows soon.
    pub(crate) async fn send_proxy_reports(self: Arc<Self>, channel: StatusChannel) {
        let mut supervisor = OperatorClient::new(channel);
        let mut reports = self.proxy.subscribe();
        while reports.changed().await.is_ok() {
            let message = ErrorRecords { proxy: reports.borrow_and_update().clone(), ..Default::default() };
            if let Ok(Err(status)) = timeout(SEND_TIMEOUT, supervisor.record_errors(message)).await
                && is_refusal(&status)
            {
                sleep(REFUSED_PAUSE).await;
            }
        }
    }

    async fn next(&self) -> ErrorRecords {
        loop {
            if let Some(message) = self.take() {
                return message;
            }
            _ = self.is_busy.subscribe().wait_for(|is_busy| *is_busy).await;
        }
    }

    fn take(&self) -> Option<ErrorRecords> {
        let mut unsent = self.unsent.lock();
        let message = unsent.take();
        self.is_busy.send_replace(message.is_some());
        message
    }
}

/// Whether the supervisor does not let this caller change anything.
pub(crate) fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
}
