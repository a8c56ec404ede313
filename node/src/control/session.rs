//! The node's side of `Stewardship.Attend`: connects to the supervisor, and reconnects whenever the session
//! ends. It passes messages on without interpreting them.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{Stream, future::OptionFuture};
use tokio::{sync::mpsc, time::timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{
    Request, Status,
    transport::{self, Channel, Endpoint},
};
use tower::retry::backoff::Backoff as _;
use wardkeep_proto::{
    Error,
    checked::Checked,
    endpoint::{endpoint, is_tls, reconnect_backoff, tls_endpoint},
    supervisors::Supervisors,
    tls::{Connector, Server, Tls, connector},
    v1::{
        ClaimNameRequest, DeadProcess, NodeInfo, NodeMessage, RequestRules, StewardMessage,
        node_message::Kind as Up, stewardship_client::StewardshipClient,
    },
};
use wardkeep_server::{error_buffer::ErrorBuffer, peer};

use crate::error::{NodeError, root_cause};

/// Capacity of the queue of messages to the supervisor. If it is full, the supervisor has stopped reading,
/// and the control loop drops the session.
const QUEUE: usize = 1_024;

/// How long the supervisor may take to close its side, after the control loop has dropped the session.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long connecting may take, and then the answer to the first message.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a supervisor may take to say whether another node has this name. If the supervisor does not
/// answer, the wards of the node start this much later.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);

/// The control loop's end of a session. After it is dropped, messages that were sent are still delivered. If
/// the supervisor has not closed its side after [`CLOSE_TIMEOUT`], the connection is closed.
pub(crate) struct SessionLink {
    pub(crate) up: mpsc::Sender<NodeMessage>,
    _given_up: DropGuard,
}

/// The stream of messages to the supervisor. Error records that are still queued when the session ends go
/// back to the error buffer and are sent in the next session.
struct Outgoing {
    messages: mpsc::Receiver<NodeMessage>,
    error_buffer: ErrorBuffer,
}

impl Stream for Outgoing {
    type Item = NodeMessage;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<NodeMessage>> {
        self.messages.poll_recv(context)
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.messages.close();
        while let Ok(message) = self.messages.try_recv() {
            if let Some(Up::Errors(records)) = message.kind {
                self.error_buffer.give_back(records);
            }
        }
    }
}

/// An event of the session, for the control loop.
pub(crate) enum SessionEvent {
    /// The node is connected. The control loop has to send a Hello first. Dropping the link ends the session.
    Connected(SessionLink),
    /// A message from the supervisor.
    Down(StewardMessage),
    /// The session has ended, or the connection failed. Has the reason.
    Lost(String),
}

/// The addresses of the supervisors, and how to connect to the best of them.
#[derive(Clone)]
pub(crate) struct Supervisor {
    endpoint: Endpoint,
    connector: Connector,
    addresses: Supervisors,
    /// Its certificate is renewed over the connection of the session.
    tls: Option<Arc<dyn Tls>>,
}

impl Supervisor {
    /// Connects over TCP if `dial` is `None`.
    pub(crate) fn new(text: &str, dial: Option<Connector>, tls: Option<Arc<dyn Tls>>) -> Result<Self, Error> {
        let addresses = Supervisors::parse(text)?;
        let (first, looks_up) = (addresses.first().to_string(), dial.is_none());
        let (endpoint, dial) = match &tls {
            Some(tls) if addresses.are_encrypted().map_err(NodeError::Misconfigured)? => {
                if dial.is_some() {
                    return Err(NodeError::Misconfigured(
                        "a node cannot have both TLS and a connector".to_owned(),
                    )
                    .into());
                }
                (tls_endpoint(&first)?, connector(tls.clone(), Server::Supervisor))
            }
            _ => (endpoint(&first)?, dial.unwrap_or_else(peer::supervisor_connector)),
        };
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(Duration::from_secs(1))
            .keep_alive_timeout(Duration::from_secs(2))
            .keep_alive_while_idle(true);
        Ok(Self { endpoint, connector: addresses.connector(dial, looks_up), addresses, tls })
    }

    /// Host and port of the first address.
    pub(crate) fn address(&self) -> &str {
        self.addresses.first().authority().map(|authority| authority.as_str()).unwrap_or_default()
    }

    async fn connect(&self) -> Result<Channel, transport::Error> {
        self.endpoint.connect_with_connector(self.connector.clone()).await
    }
}

/// Asks the supervisor whether the node may have this name, and tells it how the last process died. Returns which
/// requests to refuse: the one that killed it must not kill this process, too. If the supervisor cannot be reached,
/// there are none, because a node has to work without its supervisor.
///
/// # Errors
/// Fails if another node with this name is attending the supervisor and still answers.
pub(crate) async fn claim(
    supervisor: &Supervisor,
    node: &NodeInfo,
    died: Option<DeadProcess>,
) -> Result<Option<RequestRules>, Error> {
    let asked = async {
        let channel = supervisor.connect().await.ok()?;
        let request = ClaimNameRequest { node: Some(node.clone()), died };
        Some(StewardshipClient::new(Checked(channel)).claim_name(request).await)
    };
    match timeout(CLAIM_TIMEOUT, asked).await.ok().flatten() {
        Some(Err(refused)) if refused.code() == tonic::Code::AlreadyExists => {
            Err(Error::from_status(&refused))
        }
        Some(Ok(granted)) => Ok(granted.into_inner().rules),
        _ => Ok(None),
    }
}

/// Keeps a session with the supervisor for as long as the control loop listens. Reconnects after 100 ms at
/// first, then after growing pauses of up to 2 s.
pub(crate) async fn keep(
    supervisor: Supervisor,
    error_buffer: ErrorBuffer,
    events: mpsc::Sender<SessionEvent>,
) {
    let pauses = || reconnect_backoff(Duration::from_millis(100), Duration::from_secs(2));
    let mut backoff = pauses();
    loop {
        let mut welcomed = false;
        let Err(why) = attend(&supervisor, &error_buffer, &events, &mut welcomed).await;
        if welcomed {
            backoff = pauses();
        }
        if events.send(SessionEvent::Lost(why)).await.is_err() {
            return;
        }
        backoff.next_backoff().await;
    }
}

/// Runs one session, from connecting to its end. The error says why it ended.
async fn attend(
    supervisor: &Supervisor,
    error_buffer: &ErrorBuffer,
    events: &mpsc::Sender<SessionEvent>,
    welcomed: &mut bool,
) -> Result<Infallible, String> {
    let uri = &supervisor.addresses;
    let channel = supervisor.connect().await.map_err(|error| format!("{uri}: {}", root_cause(&error)))?;
    let (up, messages) = mpsc::channel(QUEUE);
    let queue = Outgoing { messages, error_buffer: error_buffer.clone() };
    let given_up = CancellationToken::new();
    let link = SessionLink { up, _given_up: given_up.clone().drop_guard() };
    let node_has_ended = |_| "the node has ended".to_owned();
    events.send(SessionEvent::Connected(link)).await.map_err(node_has_ended)?;
    let describe = |status: Status| Error::from_status(&status).to_string();
    let encrypted = is_tls(uri.first()).then(|| channel.clone());
    let renewing = OptionFuture::from(supervisor.tls.as_ref().map(|tls| tls.keep_renewed(encrypted)));
    let session = async {
        let mut client = StewardshipClient::new(Checked(channel));
        let opening = timeout(CONNECT_TIMEOUT, client.attend(Request::new(queue))).await;
        let opened = opening.map_err(|_| format!("{uri}: no answer within {CONNECT_TIMEOUT:?}"))?;
        let mut down = opened.map_err(describe)?.into_inner();
        loop {
            // The first message, the welcome, is due soon. Later the supervisor may be silent for any time:
            // HTTP/2 keepalive finds out whether the connection is still alive.
            let patience = if *welcomed { Duration::MAX } else { CONNECT_TIMEOUT };
            let message = timeout(patience, down.message()).await;
            let message = message.map_err(|_| format!("{uri}: no welcome within {patience:?}"))?;
            let message = message.map_err(describe)?.ok_or("the supervisor ended the session")?;
            *welcomed = true;
            events.send(SessionEvent::Down(message)).await.map_err(node_has_ended)?;
        }
    };
    let left = async {
        given_up.cancelled().await;
        tokio::time::sleep(CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        ended = session => ended,
        Some(never) = renewing => match never {},
        () = left => Err("the node dropped the session".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::{error::Bug, v1};

    use super::*;

    /// Number of errors in a message, including those that are only counted.
    fn error_count(message: &v1::ErrorRecords) -> u64 {
        let tallied: u64 = message.tallies.iter().map(|tally| tally.count).sum();
        message.records.len() as u64 + tallied + message.dropped
    }

    /// The part with another user needs root. It is skipped otherwise.
    #[tokio::test]
    async fn a_supervisor_of_another_user_is_refused() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let uri = format!("http://{}", listener.local_addr().unwrap());
        let supervisor = Supervisor::new(&uri, None, None).unwrap();
        let accept = |user: u32| {
            let listener = listener.try_clone().unwrap();
            std::thread::spawn(move || {
                // The user of a socket is that of the thread that accepted it.
                nix::unistd::setfsuid(user.into());
                listener.accept().unwrap()
            })
        };
        let own = nix::unistd::geteuid();
        let accepted = accept(own.as_raw());
        supervisor.connect().await.expect("a supervisor of our own user is accepted");
        accepted.join().unwrap();
        if !own.is_root() {
            return wardkeep_kit::skip("only root can act as another user");
        }
        let accepted = accept(4_711);
        let refused = supervisor.connect().await.unwrap_err();
        assert_eq!(
            root_cause(&refused),
            "a program of user UID 4711 is listening there, but this node accepts only a supervisor run by \
             root; stop that program, and run the supervisor as root"
        );
        let (mut stranger, _) = accepted.join().unwrap();
        let heard = std::io::copy(&mut stranger, &mut std::io::sink()).unwrap();
        assert_eq!(heard, 0, "the stranger received data");
    }

    #[test]
    fn errors_that_a_session_did_not_get_to_send_wait_for_the_next_one() {
        let error_buffer = ErrorBuffer::new();
        for _ in 0..30 {
            error_buffer.write(&Bug::because("x"));
        }
        let records = error_buffer.take().unwrap();
        let (whole, told) = (records.records.clone(), error_count(&records));
        let (up, messages) = mpsc::channel(QUEUE);
        let given_up = CancellationToken::new();
        let link = SessionLink { up, _given_up: given_up.drop_guard() };
        let queue = Outgoing { messages, error_buffer: error_buffer.clone() };
        let message = |kind| NodeMessage { kind: Some(kind) };
        assert!(link.up.try_send(message(Up::Goodbye(Default::default()))).is_ok());
        assert!(link.up.try_send(message(Up::Errors(records))).is_ok());
        // This is what happens when the session breaks.
        drop(queue);
        let again = error_buffer.take().unwrap();
        assert_eq!((again.records.clone(), error_count(&again)), (whole, told));
        assert!(
            link.up.try_send(message(Up::Errors(again))).is_err(),
            "the session has ended, so the message is returned"
        );
    }
}
