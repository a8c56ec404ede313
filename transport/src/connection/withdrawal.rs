//! Withdraws attempts in band: a message tells a node which attempts nobody waits for any more, and the node
//! ends them.
//!
//! Resetting their streams would stop them, too, but too many resets harm a connection, and a reset does not
//! return what the attempt has cost.

use std::{pin::pin, time::Duration};

use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout, timeout_at},
};
use uuid::Uuid;
use wardkeep_balance::Cost;
use wardkeep_proto::{
    error::Code,
    headers::LOSERS,
    v1::{AttemptEnd, AttemptRef, Fate, WithdrawRequest, replica_client::ReplicaClient},
};

use crate::connection::{BoxFuture, StatusChannel};

/// Time between two messages while many attempts are withdrawn, so that more of them share a message.
/// Thousands of messages a second would cost more than they save.
const BATCH_PAUSE: Duration = Duration::from_millis(2);
/// After a message with at least this many attempts, the next one waits for [`BATCH_PAUSE`]. After a smaller
/// one, the next goes out as soon as the answer is there, so an attempt is withdrawn within two round trips.
const BUSY_BATCH: usize = 4;
/// When this many attempts wait, they are sent without a pause.
const FULL_BATCH: usize = 64;
/// Attempts in one message. Nodes accept no more.
const MAX_BATCH: usize = 1_024;
/// Attempts that may wait. Further ones must be reset.
const MAX_WAITING: usize = 4_096;
/// How long to wait for the member's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a member that does not know withdrawals gets no more of them.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(60);

/// Withdraws attempts at one member. Cheap to clone.
///
/// There is one message at a time. Attempts that are withdrawn meanwhile share the next one. While there are
/// many, messages are 2 ms apart.
///
/// It never blocks: the answer is `None` if 4,096 attempts wait already, if the member does not answer within
/// 500 ms, or if it does not know the service.
#[derive(Clone, Debug)]
pub(crate) struct Withdrawals(mpsc::Sender<Pending>);

/// An attempt that waits to be withdrawn.
#[derive(Debug)]
struct Pending {
    attempt: AttemptRef,
    has_lost: bool,
    answer: oneshot::Sender<Option<Cost>>,
}

impl Withdrawals {
    /// Withdraws attempts over `channel`. You must run the future that is returned, for example in a task. It
    /// ends when all clones of this value are dropped.
    pub(crate) fn new(channel: StatusChannel) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, inbox) = mpsc::channel(MAX_WAITING);
        (Self(queue), run(ReplicaClient::new(channel), inbox))
    }

    /// Withdraws one attempt of a call. `call_id` is the call's `wardkeep-call-id`, or its request ID if it
    /// has none. `has_lost`: another attempt has been answered.
    ///
    /// Returns what the attempt had cost when the member ended it. Its stream then ends by itself. `None`
    /// means that you must reset the stream: the member could not be reached, or does not know the attempt.
    pub(crate) fn withdraw(&self, call_id: Uuid, attempt: u32, has_lost: bool) -> BoxFuture<Option<Cost>> {
        let attempt = AttemptRef { call_id: call_id.as_bytes().to_vec(), attempt };
        let (answer, answered) = oneshot::channel();
        let queued = self.0.try_send(Pending { attempt, has_lost, answer });
        Box::pin(async move {
            queued.ok()?;
            answered.await.ok()?
        })
    }
}

async fn run(mut member: ReplicaClient<StatusChannel>, mut inbox: mpsc::Receiver<Pending>) {
    let mut next = Instant::now();
    let mut supported_from = next;
    let mut batch = Vec::new();
    while inbox.recv_many(&mut batch, MAX_BATCH).await > 0 {
        while batch.len() < FULL_BATCH {
            let more = timeout_at(next, inbox.recv_many(&mut batch, FULL_BATCH)).await;
            if !matches!(more, Ok(1..)) {
                break;
            }
        }
        if Instant::now() < supported_from {
            // Dropping the senders of the answers makes `withdraw` return `None`.
            batch.clear();
            continue;
        }
        next = Instant::now();
        if batch.len() >= BUSY_BATCH {
            next += BATCH_PAUSE;
        }
        let reply = pin!(member.withdraw(request_for(&mut batch)));
        match timeout(ANSWER_TIMEOUT, reply).await {
            Ok(Ok(reply)) => {
                // The member answers in the order of the request.
                for (pending, end) in batch.drain(..).zip(reply.into_inner().attempts) {
                    // Sending fails if the caller has stopped waiting.
                    let _ = pending.answer.send(read(&end));
                }
            }
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                supported_from = Instant::now() + UNSUPPORTED_PAUSE;
            }
            Ok(Err(_)) | Err(_) => {}
        }
        batch.clear();
    }
}

/// Puts the losers first, and takes the names out of the batch.
fn request_for(batch: &mut [Pending]) -> tonic::Request<WithdrawRequest> {
    batch.sort_by_key(|pending| !pending.has_lost);
    let losers = batch.partition_point(|pending| pending.has_lost);
    let attempts = batch.iter_mut().map(|pending| std::mem::take(&mut pending.attempt)).collect();

    let mut request = tonic::Request::new(WithdrawRequest { attempts });
    request.metadata_mut().as_mut().insert(LOSERS, losers.into());
    request
}

fn read(end: &AttemptEnd) -> Option<Cost> {
    let time = |time: Option<prost_types::Duration>| time.and_then(|time| time.try_into().ok());
    match end.fate() {
        Fate::Unknown | Fate::Unspecified => None,
        fate => Some(Cost::new(fate, time(end.wall), time(end.busy))),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use futures_util::future::join_all;
    use tokio::task::JoinSet;
    use tonic::{Request, Response, Status};
    use tower::util::MapErr;
    use wardkeep_proto::v1::{
        WithdrawReply,
        replica_server::{Replica, ReplicaServer},
    };

    use super::*;

    #[derive(Clone, Copy, PartialEq)]
    enum Behaviour {
        Answers,
        Silent,
        Unimplemented,
    }

    /// Answers QUEUED to even attempts and UNKNOWN to odd ones. Records when each message came, and how many
    /// attempts it had.
    #[derive(Clone)]
    struct Member {
        behaviour: Arc<Mutex<Behaviour>>,
        came: Arc<Mutex<Vec<(Duration, usize)>>>,
        start: Instant,
    }

    #[tonic::async_trait]
    impl Replica for Member {
        async fn withdraw(
            &self,
            request: Request<WithdrawRequest>,
        ) -> Result<Response<WithdrawReply>, Status> {
            let attempts = request.into_inner().attempts;
            self.came.lock().unwrap().push((self.start.elapsed(), attempts.len()));
            let behaviour = *self.behaviour.lock().unwrap();
            match behaviour {
                Behaviour::Silent => std::future::pending().await,
                Behaviour::Unimplemented => return Err(Status::unimplemented("no such service")),
                Behaviour::Answers => {}
            }
            let fate = |attempt: u32| if attempt.is_multiple_of(2) { Fate::Queued } else { Fate::Unknown };
            let end =
                |attempt: AttemptRef| AttemptEnd { fate: fate(attempt.attempt).into(), ..Default::default() };
            Ok(Response::new(WithdrawReply { attempts: attempts.into_iter().map(end).collect() }))
        }
    }

    fn member(behaviour: Behaviour) -> (Member, Withdrawals, JoinSet<()>) {
        let behaviour = Arc::new(Mutex::new(behaviour));
        let member = Member { behaviour, came: Arc::default(), start: Instant::now() };
        let server = MapErr::new(ReplicaServer::new(member.clone()), |never: !| -> Status { never });
        let (withdrawals, run) = Withdrawals::new(StatusChannel::new(server));
        let mut runs = JoinSet::new();
        runs.spawn(run);
        (member, withdrawals, runs)
    }

    const QUEUED: Option<Cost> = Some(Cost::new(Fate::Queued, None, None));

    fn ask(withdrawals: &Withdrawals, attempts: u32) -> Vec<BoxFuture<Option<Cost>>> {
        (0..attempts).map(|attempt| withdrawals.withdraw(Uuid::nil(), attempt, false)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn withdrawals_share_messages_only_while_there_are_many() {
        let (member, withdrawals, mut runs) = member(Behaviour::Answers);
        assert_eq!(withdrawals.withdraw(Uuid::nil(), 0, false).await, QUEUED);
        let answers = join_all(ask(&withdrawals, 3)).await;
        assert_eq!(answers, [QUEUED, None, QUEUED]);
        join_all(ask(&withdrawals, 2_000)).await;
        let came = member.came.lock().unwrap().clone();
        let zero = Duration::ZERO;
        assert_eq!(came, [(zero, 1), (zero, 3), (zero, 1_024), (zero, 976)]);
        join_all(ask(&withdrawals, 2)).await;
        assert_eq!(member.came.lock().unwrap().last(), Some(&(BATCH_PAUSE, 2)));
        drop(withdrawals);
        runs.join_next().await.unwrap().unwrap();
    }

    #[test]
    fn a_request_begins_with_the_losers_and_counts_them() {
        let mut batch = [1, 2, 3].map(|attempt| Pending {
            attempt: AttemptRef { call_id: Vec::new(), attempt },
            has_lost: attempt == 3,
            answer: oneshot::channel().0,
        });
        let request = request_for(&mut batch);
        assert_eq!(request.metadata().get(LOSERS.as_str()).unwrap(), "1");
        assert_eq!(Vec::from_iter(request.get_ref().attempts.iter().map(|it| it.attempt)), [3, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_member_means_reset_and_a_full_queue_means_reset_at_once() {
        let (member, withdrawals, _runs) = member(Behaviour::Silent);
        let start = Instant::now();
        assert_eq!(withdrawals.withdraw(Uuid::nil(), 0, false).await, None);
        assert_eq!(start.elapsed(), ANSWER_TIMEOUT);
        let start = Instant::now();
        let mut waiting = ask(&withdrawals, 5_000);
        for one_too_many in waiting.split_off(MAX_WAITING) {
            assert_eq!(one_too_many.await, None);
        }
        assert_eq!(start.elapsed(), Duration::ZERO);
        *member.behaviour.lock().unwrap() = Behaviour::Answers;
        assert_eq!(join_all(waiting).await[0], QUEUED);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_without_the_service_gets_no_withdrawals_for_a_while() {
        let (member, withdrawals, _runs) = member(Behaviour::Unimplemented);
        for _ in 0..10 {
            assert_eq!(withdrawals.withdraw(Uuid::nil(), 0, false).await, None);
        }
        assert_eq!(member.came.lock().unwrap().len(), 1);
        *member.behaviour.lock().unwrap() = Behaviour::Answers;
        tokio::time::sleep(UNSUPPORTED_PAUSE).await;
        assert_eq!(withdrawals.withdraw(Uuid::nil(), 0, false).await, QUEUED);
    }
}
