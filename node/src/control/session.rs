//! The node's side of `Stewardship.Attend`: connects to the supervisor, and reconnects whenever the session
//! ends. It passes messages on without interpreting them.

use std::{
    mem,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{Stream, future::OptionFuture, stream};
use hyper_util::rt::TokioIo;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{
    Request, Status,
    transport::{self, Channel, Endpoint},
};
use tower::{ServiceExt as _, retry::backoff::Backoff as _};
use wardkeep_proto::{
    Error,
    batched_writes::BatchedWrites,
    causes::root_cause,
    checked::Checked,
    endpoint::{endpoint, is_tls, reconnect_backoff, tls_endpoint},
    supervisors::Supervisors,
    tls::{Connector, Io, Tls},
    v1::{
        ClaimNameRequest, DeadProcess, ErrorRecords, NodeInfo, NodeMessage, RequestRules, StewardMessage,
        node_message::Kind as Up, operator_client::OperatorClient, stewardship_client::StewardshipClient,
    },
};
use wardkeep_server::{error_buffer::ErrorBuffer, peer};

use crate::error::NodeError;

/// Capacity of the queue of messages to the supervisor. If it is full, the supervisor has stopped reading,
/// and the control loop drops the session.
const QUEUE: usize = 1_024;

/// How long the supervisor may take to close its side, after the control loop has dropped the session.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a supervisor may be silent: at first, and at most. The time doubles whenever it was not enough. A supervisor
/// that lacks CPU would otherwise spend it all on nodes that have given up, and are about to connect again.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(12));

/// When a session has lasted this long, the first patience applies again.
const SETTLED_AFTER: Duration = Duration::from_secs(30);

/// A ping is sent after this much silence.
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// Silence is counted in these steps, so that the time in which this process does not run counts as one.
const SILENCE_STEP: Duration = Duration::from_millis(250);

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
fn outgoing(
    messages: mpsc::Receiver<NodeMessage>,
    error_buffer: ErrorBuffer,
) -> impl Stream<Item = NodeMessage> {
    let mut messages = mem::DropGuard::new(messages, move |mut messages| {
        messages.close();
        while let Ok(message) = messages.try_recv() {
            if let Some(Up::Errors(records)) = message.kind {
                error_buffer.give_back(records);
            }
        }
    });
    stream::poll_fn(move |cx| messages.poll_recv(cx))
}

/// An event of the session, for the control loop.
pub(crate) enum SessionEvent {
    /// The node is connected. The control loop has to send a Hello first. Dropping the link ends the session.
    Connected(SessionLink),
    /// A message from the supervisor.
    Down(Box<StewardMessage>),
    /// The session has ended, or the connection failed. Has the reason.
    Lost(String),
}

type Received = Arc<OnceLock<Arc<AtomicUsize>>>;

/// The addresses of the supervisors, and how to connect to the best of them.
#[derive(Clone)]
pub(crate) struct Supervisor {
    endpoint: Endpoint,
    connector: Connector,
    addresses: Supervisors,
    /// Its certificate is renewed over the connection of the session.
    pub(crate) tls: Option<Arc<dyn Tls>>,
}

impl Supervisor {
    /// Connects over TCP if `dial` is `None`.
    pub(crate) fn new(text: &str, dial: Option<Connector>, tls: Option<Arc<dyn Tls>>) -> Result<Self, Error> {
        let addresses = Supervisors::parse(text)?;
        let (first, looks_up) = (addresses.first().to_string(), dial.is_none());
        let (endpoint, connector) = match &tls {
            Some(tls) if addresses.are_encrypted().map_err(NodeError::Misconfigured)? => {
                if dial.is_some() {
                    let why = "a node cannot have both TLS and a connector";
                    return Err(NodeError::Misconfigured(why.to_owned()).into());
                }
                (tls_endpoint(&first)?, addresses.learning_connector(tls.clone()))
            }
            _ => (
                endpoint(&first)?,
                addresses.connector(dial.unwrap_or_else(peer::supervisor_connector), looks_up),
            ),
        };
        // `attend` gives up sooner.
        let endpoint = endpoint
            .connect_timeout(2 * PATIENCE.1)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(2 * PATIENCE.1)
            .keep_alive_while_idle(true);
        Ok(Self { endpoint, connector, addresses, tls })
    }

    /// Host and port of the first address.
    pub(crate) fn address(&self) -> &str {
        self.addresses.first().authority().map_or_default(|authority| authority.as_str())
    }

    /// Also returns the number of bytes that have arrived on the connection.
    async fn connect(&self) -> Result<(Channel, Received), transport::Error> {
        let received = Received::default();
        let counted = {
            let received = received.clone();
            move |io: TokioIo<Box<dyn Io>>| {
                let io = BatchedWrites::new(io.into_inner());
                _ = received.set(io.received());
                TokioIo::new(io)
            }
        };
        let connector = wardkeep_proto::tls::boxed(self.connector.clone().map_response(counted));
        let channel = wardkeep_proto::tls::connected_channel(&self.endpoint, connector).await?;
        Ok((channel, received))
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
        let (channel, _) = supervisor.connect().await.ok()?;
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

/// Sends errors after the session has ended. If that fails, they are only in the log.
pub(crate) async fn record_errors(supervisor: &Supervisor, messages: Vec<ErrorRecords>) {
    let Ok((channel, _)) = supervisor.connect().await else { return };
    let mut operator = OperatorClient::new(Checked(channel));
    for message in messages {
        if operator.record_errors(message).await.is_err() {
            return;
        }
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
    let (mut backoff, mut patience) = (pauses(), PATIENCE.0);
    loop {
        let mut welcomed = false;
        let Err(end) = attend(&supervisor, &error_buffer, &events, patience, &mut welcomed).await;
        if welcomed {
            backoff = pauses();
        }
        let why;
        (why, patience) = match end {
            End::Silent(time) => {
                (format!("{}: no answer within {time:?}", supervisor.addresses), PATIENCE.1.min(2 * time))
            }
            End::Other(why) => (why, PATIENCE.0),
        };
        if events.send(SessionEvent::Lost(why)).await.is_err() {
            return;
        }
        backoff.next_backoff().await;
    }
}

/// Why a session has ended.
enum End {
    /// The supervisor was silent for this long.
    Silent(Duration),
    Other(String),
}

/// Completes when nothing has arrived for too long, not even the answer to a ping. Returns for how long.
async fn silence(received: &Received, patience: Duration) -> Duration {
    let (mut before, mut silent, mut lasted) = (None, Duration::ZERO, Duration::ZERO);
    loop {
        sleep(SILENCE_STEP).await;
        let now = received.get().map(|bytes| bytes.load(Relaxed));
        silent =
            if std::mem::replace(&mut before, now) == now { silent + SILENCE_STEP } else { Duration::ZERO };
        lasted += SILENCE_STEP;
        let limit = if lasted < SETTLED_AFTER { patience } else { PATIENCE.0 };
        if silent >= limit {
            return limit;
        }
    }
}

/// Runs one session, from connecting to its end.
async fn attend(
    supervisor: &Supervisor,
    error_buffer: &ErrorBuffer,
    events: &mpsc::Sender<SessionEvent>,
    patience: Duration,
    welcomed: &mut bool,
) -> Result<!, End> {
    let uri = &supervisor.addresses;
    let connected = timeout(patience, supervisor.connect()).await.map_err(|_| End::Silent(patience))?;
    let (channel, received) =
        connected.map_err(|error| End::Other(format!("{uri}: {}", root_cause(&error))))?;
    let (up, messages) = mpsc::channel(QUEUE);
    let queue = outgoing(messages, error_buffer.clone());
    let given_up = CancellationToken::new();
    let link = SessionLink { up, _given_up: given_up.clone().drop_guard() };
    let node_has_ended = |_| End::Other("the node has ended".to_owned());
    events.send(SessionEvent::Connected(link)).await.map_err(node_has_ended)?;
    let describe = |status: Status| End::Other(Error::from_status(&status).to_string());
    let encrypted = is_tls(uri.first()).then(|| channel.clone());
    let renewing = OptionFuture::from(supervisor.tls.as_ref().map(|tls| tls.keep_renewed(encrypted)));
    let session = async {
        let mut client = StewardshipClient::new(Checked(channel));
        let opening = timeout(patience, client.attend(Request::new(queue))).await;
        let mut down = opening.map_err(|_| End::Silent(patience))?.map_err(describe)?.into_inner();
        loop {
            // The first message, the welcome, is due soon. Later the supervisor may send none for any time.
            let message = timeout(if *welcomed { Duration::MAX } else { patience }, down.message()).await;
            let message = message.map_err(|_| End::Silent(patience))?.map_err(describe)?;
            let message = message.ok_or_else(|| End::Other("the supervisor ended the session".to_owned()))?;
            *welcomed = true;
            events.send(SessionEvent::Down(Box::new(message))).await.map_err(node_has_ended)?;
        }
    };
    let left = async {
        given_up.cancelled().await;
        sleep(CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        ended = session => ended,
        Some(never) = renewing => never,
        time = silence(&received, patience) => Err(End::Silent(time)),
        () = left => Err(End::Other("the node dropped the session".to_owned())),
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
        let queue = outgoing(messages, error_buffer.clone());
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

    #[tokio::test(start_paused = true)]
    async fn a_slow_supervisor_gets_more_time_after_each_try_and_a_settled_session_none() {
        let never =
            tower::service_fn(|_| std::future::pending::<Result<TokioIo<Box<dyn Io>>, tower::BoxError>>());
        let supervisor = Supervisor::new("http://slow:1", Some(Connector::new(never)), None).unwrap();
        let (events, mut lost) = mpsc::channel(1);
        let _session = tokio::task::JoinSet::from_iter([keep(supervisor, ErrorBuffer::new(), events)]);
        for seconds in [3, 6, 12, 12] {
            let Some(SessionEvent::Lost(why)) = lost.recv().await else { panic!() };
            assert!(why.ends_with(&format!("no answer within {seconds}s")), "{why}");
        }
        let received = Received::default();
        assert_eq!(silence(&received, PATIENCE.1).await, PATIENCE.1);
        let talks = async {
            for _ in 0..SETTLED_AFTER.as_secs() {
                received.get_or_init(Arc::default).fetch_add(1, Relaxed);
                sleep(PING_INTERVAL).await;
            }
        };
        assert_eq!(tokio::join!(silence(&received, PATIENCE.1), talks).0, PATIENCE.0);
    }
}
