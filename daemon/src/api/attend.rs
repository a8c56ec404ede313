//! The supervisor's side of `Stewardship.Attend`: carries messages between the session of a node and the
//! fleet.

use std::{mem::DropGuard, sync::Arc};

use futures_util::{Stream, stream};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{Duration, timeout},
};
use tonic::{Code, Request, Response, Status, Streaming};
use wardkeep_proto::{
    Error,
    v1::{self, node_message::Kind as Up, stewardship_server::Stewardship},
};
use wardkeep_server::{access::Denied, error_buffer::ErrorBuffer};

use crate::{
    api::{Answer, access, truncate},
    error::{NAME, SupervisorError},
    fleet::{
        errors::report,
        messages::{Attach, Claim, FleetMessage, SessionId, ask},
        validate,
    },
};

/// Maximum number of messages that wait for a node. When the queue is full, the node does not read, and its
/// session ends. There is room for a start and a hold of each ward that a node may have.
pub(crate) const DOWN_QUEUE: usize = 2 * validate::MAX_WARDS + 16;

/// How long a node may take to send its first message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Attend {
    fleet: mpsc::Sender<FleetMessage>,
    /// Limits the number of sessions. Each one reserves a place in the fleet's inbox for the message that it
    /// has ended.
    seats: Arc<Semaphore>,
    sessions: usize,
    error_buffer: ErrorBuffer,
    /// Which requests nodes refuse.
    rules: watch::Receiver<v1::RequestRules>,
}

impl Attend {
    /// `sessions` is the maximum number of sessions at a time.
    pub(crate) fn new(
        fleet: mpsc::Sender<FleetMessage>,
        sessions: usize,
        error_buffer: ErrorBuffer,
        rules: watch::Receiver<v1::RequestRules>,
    ) -> Self {
        Self { fleet, seats: Arc::new(Semaphore::new(sessions)), sessions, error_buffer, rules }
    }

    /// Refuses a node that is not who its certificate says.
    fn speaks_as_itself(&self, node: &v1::NodeInfo, method: &str) -> Result<(), Status> {
        let Some(caller) = access::caller() else { return Ok(()) };
        let why = if caller.name() != node.name {
            format!("it calls itself {}; use the name in its certificate", node.name)
        } else if !node.uri.starts_with("https://") {
            // With `http://127.0.0.1`, it could make others call servers on their own machines, with their own rights.
            "it must advertise an address with https://".to_owned()
        } else {
            return Ok(());
        };
        Err(Denied::known(&caller, &format!("wardkeep.v1.Stewardship/{method}"), &why)
            .status(NAME, &self.error_buffer))
    }
}

/// Logs an error of a session, and turns it into the status that the node gets.
fn refuse(error: Error, error_buffer: &ErrorBuffer) -> Status {
    report(error, error_buffer).into()
}

type Down = Result<v1::StewardMessage, Status>;

#[tonic::async_trait]
impl Stewardship for Attend {
    type AttendStream = std::pin::Pin<Box<dyn Stream<Item = Down> + Send>>;

    async fn claim_name(&self, request: Request<v1::ClaimNameRequest>) -> Answer<v1::ClaimNameResponse> {
        let v1::ClaimNameRequest { node, mut died } = request.into_inner();
        let node = node.unwrap_or_default();
        died.iter_mut().for_each(truncate::dead_process);
        let boot = validate::node(&node).map_err(|what| refuse(protocol(what), &self.error_buffer))?;
        self.speaks_as_itself(&node, "ClaimName")?;
        let claim = |answer| FleetMessage::Claim(Box::new(Claim { node, boot, died, answer }));
        ask(&self.fleet, claim).await.ok_or_else(|| Error::from(SupervisorError::ShuttingDown))??;
        let rules = Some(self.rules.borrow().clone());
        Ok(Response::new(v1::ClaimNameResponse { rules }))
    }

    async fn attend(&self, request: Request<Streaming<v1::NodeMessage>>) -> Answer<Self::AttendStream> {
        let peer = request.remote_addr().map(|address| address.ip());
        let mut up = request.into_inner();
        let refused = |error: Error| refuse(error, &self.error_buffer);
        let Some(mut hello) = first_message(&mut up).await.map_err(refused)? else {
            return Ok(Response::new(Box::pin(stream::empty())));
        };
        let boot = validate::check(&hello).map_err(|what| refused(protocol(what)))?;
        self.speaks_as_itself(hello.node.get_or_insert_default(), "Attend")?;
        truncate::hello(&mut hello);
        let seat = self.seats.clone().try_acquire_owned().map_err(|_| {
            refused(SupervisorError::Full { what: "node sessions", most: self.sessions }.into())
        })?;
        let (down, queue) = mpsc::channel(DOWN_QUEUE);
        let session = SessionId::next();
        let ending = || Error::from(SupervisorError::ShuttingDown);
        let place = self.fleet.clone().reserve_owned().await.map_err(|_| ending())?;
        let attach = Box::new(Attach { session, hello, boot, down, peer });
        self.fleet.send(FleetMessage::Attach(attach)).await.map_err(|_| ending())?;
        // Tells the fleet that the session has ended, however it ended. The place in the fleet's inbox is reserved,
        // so this cannot fail. The seat is freed after that.
        let farewell = DropGuard::new((place, seat), move |(place, _seat)| {
            place.send(FleetMessage::Detached { session });
        });
        // The node's messages are read as part of the stream of the answer. When the node goes away, that
        // stream is dropped and reading ends with it. No task is left behind.
        let reading = read(up, session, self.fleet.clone(), self.error_buffer.clone());
        let state = Some((queue, Box::pin(reading), farewell));
        // The stream of messages to the node ends when the node or the fleet ends the session.
        Ok(Response::new(Box::pin(stream::unfold(state, |state| async move {
            let (mut queue, mut reading, farewell) = state?;
            tokio::select! {
                next = queue.recv() => next.map(|item| (item, Some((queue, reading, farewell)))),
                ended = &mut reading => ended.map(|status| (Err(status), None)),
            }
        }))))
    }
}

fn protocol(what: impl Into<String>) -> Error {
    SupervisorError::Protocol(what.into()).into()
}

/// The node's next message. `None` if the node has ended the session or the connection has broken, as in any restart.
///
/// # Errors
/// Fails if a message cannot be decoded.
async fn next_message(up: &mut Streaming<v1::NodeMessage>) -> Result<Option<v1::NodeMessage>, Error> {
    let status = match up.message().await {
        Ok(message) => return Ok(message),
        Err(status) => status,
    };
    // Errors of the connection can have the same codes, but they have a source.
    let is_undecodable = matches!(status.code(), Code::OutOfRange | Code::Internal | Code::InvalidArgument)
        && std::error::Error::source(&status).is_none();
    if is_undecodable { Err(protocol(status.message())) } else { Ok(None) }
}

/// `None` if the node has gone before it has said anything.
async fn first_message(up: &mut Streaming<v1::NodeMessage>) -> Result<Option<v1::Hello>, Error> {
    let late = |_| protocol(format!("no Hello within {HELLO_TIMEOUT:?}"));
    match timeout(HELLO_TIMEOUT, next_message(up)).await.map_err(late)?? {
        Some(v1::NodeMessage { kind: Some(Up::Hello(hello)) }) => Ok(Some(hello)),
        Some(_) => Err(protocol("its first message is not Hello")),
        None => Ok(None),
    }
}

/// Passes the node's messages to the fleet until the session ends. Returns the error to end it with, if there
/// is one.
async fn read(
    mut up: Streaming<v1::NodeMessage>,
    session: SessionId,
    fleet: mpsc::Sender<FleetMessage>,
    error_buffer: ErrorBuffer,
) -> Option<Status> {
    loop {
        let kind = match next_message(&mut up).await {
            Ok(Some(v1::NodeMessage { kind: Some(kind) })) => kind,
            // A message of a later version of the protocol.
            Ok(Some(v1::NodeMessage { kind: None })) => continue,
            Ok(None) => return None,
            Err(error) => return Some(refuse(error, &error_buffer)),
        };
        let Some(kind) = bounded(kind) else {
            let error = protocol(format!("a report about more than {} wards", validate::MAX_WARDS));
            return Some(refuse(error, &error_buffer));
        };
        if fleet.send(FleetMessage::Up { session, kind }).await.is_err() {
            return Some(Error::from(SupervisorError::ShuttingDown).into());
        }
    }
}

/// Cuts a message to size before it waits for the fleet or is kept by it. `None` if it reports on too many
/// wards.
fn bounded(mut kind: Up) -> Option<Up> {
    match &mut kind {
        Up::WardChange(change) => truncate::change(change),
        Up::CommandDone(done) => done.error.iter_mut().for_each(truncate::error),
        Up::Errors(errors) => truncate::errors(errors),
        Up::Output(output) => truncate::output(output),
        Up::Attempts(found) => truncate::attempts(&mut found.attempts),
        Up::Trial(trial) => truncate::trial(trial),
        Up::Usages(usages) => truncate::usages(usages),
        Up::RequestEvidence(evidence) => truncate::evidence(evidence),
        Up::Report(report) => {
            report.shortages.iter_mut().for_each(truncate::shortages);
            let columns = [&report.worked, &report.work_begun, &report.work_ended, &report.oldest_work_ms];
            let runs = report.pulsed.len() / 2;
            if runs > validate::MAX_WARDS || columns.iter().any(|column| column.len() > validate::MAX_WARDS) {
                return None;
            }
        }
        Up::WardJoined(joined) => joined.ward.iter_mut().for_each(truncate::ward),
        // One more than allowed is kept, so that the fleet notices and refuses them.
        Up::GroupsChanged(changed) => changed.groups.truncate(validate::MAX_WARDS + 1),
        Up::ConfigAnswer(answer) => truncate::config(answer),
        Up::Upgrades(state) => truncate::upgrades(state),
        // The fleet refuses a second `Hello` whatever is in it.
        Up::Hello(hello) => *hello = v1::Hello::default(),
        Up::DrainChange(_) | Up::Goodbye(_) | Up::WardLeft(_) | Up::Pong(_) => {}
    }
    Some(kind)
}
