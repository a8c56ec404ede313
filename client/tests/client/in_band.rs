//! Losing attempts are withdrawn in band at wardkeep nodes, and reset at other servers.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use http::{Request, Response};
use tokio::sync::{Notify, Semaphore};
use tonic::{Status, body::Body};
use uuid::Uuid;
use wardkeep_client::{
    Attempt, CallObserver, CallSummary, Ending, HedgingLimits, Replicated, ReplicationPolicy,
    ResponseExt as _,
};
use wardkeep_proto::v1::{
    self, AttemptEnd, Fate, GetFleetRequest, ListErrorsRequest, WithdrawReply, WithdrawRequest,
};

use crate::common::*;

/// How a node reacts to a withdrawal.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Manner {
    /// Ends the attempt and reports it.
    Ends,
    /// Reports it, but lets the attempt go on.
    Pretends,
    /// Answers that it does not know the attempt.
    Denies,
    /// Never answers.
    Silent,
}

/// A node whose GetFleet does not answer until it is withdrawn.
#[derive(Clone)]
struct Node {
    manner: Manner,
    /// Permits for handlers that have started, and for those that were dropped.
    begun: Arc<Semaphore>,
    dropped: Arc<Semaphore>,
    named: Arc<Mutex<Vec<Name>>>,
    cuts: Arc<Mutex<HashMap<Name, Arc<Notify>>>>,
}

impl Node {
    fn new(manner: Manner) -> Self {
        let none = || Arc::new(Semaphore::new(0));
        let (named, cuts) = (Arc::default(), Arc::default());
        Self { manner, begun: none(), dropped: none(), named, cuts }
    }

    async fn puppet(&self) -> Puppet {
        let this = self.clone();
        Puppet::node(move |request| this.clone().answer(request), self.clone()).await
    }

    async fn answer(self, request: Request<Body>) -> Response<Body> {
        if request.uri().path().ends_with("ListErrors") {
            return whole(&v1::ErrorList::default());
        }
        let name = name_of(&request);
        let cut = self.cuts.lock().unwrap().entry(name).or_default().clone();
        let _dropped = Dropped(self.dropped.clone());
        self.begun.add_permits(1);
        cut.notified().await;
        let mut end = Status::cancelled("withdrawn").into_http();
        end.headers_mut().insert("wardkeep-fate", "running;wall=2000;busy=30".parse().unwrap());
        end
    }

    fn named(&self) -> Vec<Name> {
        self.named.lock().unwrap().clone()
    }
}

#[tonic::async_trait]
impl v1::replica_server::Replica for Node {
    async fn withdraw(
        &self,
        request: tonic::Request<WithdrawRequest>,
    ) -> Result<tonic::Response<WithdrawReply>, Status> {
        let mut ends = Vec::new();
        for attempt in request.into_inner().attempts {
            let name = (Uuid::from_slice(&attempt.call_id).unwrap(), attempt.attempt);
            self.named.lock().unwrap().push(name);
            let fate = if self.manner == Manner::Denies { Fate::Unknown } else { Fate::Running };
            ends.push(AttemptEnd { fate: fate.into(), ..Default::default() });
            if self.manner == Manner::Ends {
                self.cuts.lock().unwrap().entry(name).or_default().notify_one();
            }
        }
        if self.manner == Manner::Silent {
            std::future::pending::<()>().await;
        }
        Ok(tonic::Response::new(WithdrawReply { attempts: ends }))
    }
}

/// An observer that records losing attempts.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Vec<Attempt>>>, Arc<Notify>);

impl CallObserver for Notes {
    fn called(&self, _: &CallSummary<'_>) {}

    fn lost(&self, method: &str, attempt: &Attempt) {
        assert_eq!(method, "/wardkeep.v1.Operator/GetFleet");
        self.0.lock().unwrap().push(attempt.clone());
        self.1.notify_one();
    }
}

/// A channel to this node and to one that answers as soon as this node's handler has started. The first call
/// has shown the client that both are nodes.
async fn channel(node: &Node, limits: HedgingLimits, notes: Notes) -> (Replicated, Vec<Puppet>) {
    let begun = node.begun.clone();
    let fast = Puppet::node(
        move |request| {
            let begun = begun.clone();
            async move {
                if request.uri().path().ends_with("ListErrors") {
                    return whole(&v1::ErrorList::default());
                }
                begun.acquire().await.unwrap().forget();
                whole(&fleet("fast"))
            }
        },
        Node::new(Manner::Denies),
    )
    .await;
    let slow = node.puppet().await;
    let channel = builder([slow.member("slow"), fast.member("fast")])
        .policy(ReplicationPolicy::All(2))
        .idempotent("/wardkeep.v1.Operator/ListErrors")
        .policy_for("/wardkeep.v1.Operator/ListErrors", ReplicationPolicy::Quorum { equal: 2, of: 2 })
        .hedging_limits(limits.step_down(false))
        .observer(notes)
        .build()
        .unwrap();
    within(operator(&channel).list_errors(ListErrorsRequest::default())).await.unwrap();
    (channel, vec![slow, fast])
}

async fn get(channel: &Replicated) -> tonic::Response<v1::Fleet> {
    get_fleet(channel).await.unwrap()
}

/// Waits until no losing attempt is left.
async fn settled(channel: &Replicated) {
    within(async {
        while channel.stats().lingering > 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_loser_is_withdrawn_in_band_and_its_cost_is_reported() {
    let (node, notes) = (Node::new(Manner::Ends), Notes::default());
    let (channel, _puppets) = channel(&node, HedgingLimits::default(), notes.clone()).await;
    let reply = get(&channel).await;
    assert_eq!(reply.winner().unwrap().node, "fast");
    within(notes.1.notified()).await;
    let loser = reply.attempts().iter().find(|attempt| attempt.node == "slow").unwrap();
    let cost = loser.cost().unwrap();
    assert_eq!((cost.fate, loser.ending), (Fate::Running, Ending::Cancelled));
    // The trailers of the attempt are more exact than the answer to the withdrawal.
    assert_eq!((cost.wall, cost.busy), (Some(Duration::from_millis(2)), Some(Duration::from_micros(30))));
    assert_eq!(notes.0.lock().unwrap()[0].cost(), Some(cost));
    settled(&channel).await;
    let losers = channel.stats().losers;
    assert_eq!((losers.running, losers.reset), (1, 0));
    assert_eq!((losers.wall, losers.busy), (Duration::from_millis(2), Duration::from_micros(30)));
    assert_eq!(node.named().len(), 1);
    assert_eq!(channel.stats().members["slow"].in_flight, 0);
}

#[tokio::test]
async fn dropping_a_call_withdraws_all_its_attempts() {
    let (node, other) = (Node::new(Manner::Ends), Node::new(Manner::Ends));
    let puppets = [node.puppet().await, other.puppet().await];
    let channel = builder([puppets[0].member("a"), puppets[1].member("b")])
        .policy(ReplicationPolicy::All(2))
        .idempotent("/wardkeep.v1.Operator/ListErrors")
        .policy_for("/wardkeep.v1.Operator/ListErrors", ReplicationPolicy::Quorum { equal: 2, of: 2 })
        .build()
        .unwrap();
    within(operator(&channel).list_errors(ListErrorsRequest::default())).await.unwrap();
    let mut client = operator(&channel);
    let both = async { tokio::join!(node.begun.acquire(), other.begun.acquire()) };
    tokio::select! {
        _ = client.get_fleet(GetFleetRequest {}) => panic!("nobody answers"),
        _ = within(both) => {}
    }
    settled(&channel).await;
    assert_eq!((node.named().len(), other.named().len()), (1, 1));
    assert_eq!(node.named()[0].0, other.named()[0].0, "one call, one ID");
    assert_eq!((channel.stats().losers.running, channel.stats().losers.reset), (2, 0));
}

#[tokio::test]
async fn attempts_that_the_node_does_not_end_are_reset() {
    for manner in [Manner::Denies, Manner::Pretends, Manner::Silent] {
        let node = Node::new(manner);
        let (channel, _puppets) = channel(&node, HedgingLimits::default(), Notes::default()).await;
        get(&channel).await;
        within(node.dropped.acquire()).await.unwrap().forget();
        settled(&channel).await;
        assert_eq!(node.named().len(), 1, "{manner:?}");
        let losers = channel.stats().losers;
        assert_eq!((losers.running, losers.reset), (0, 1), "{manner:?}");
    }
}

#[tokio::test]
async fn nothing_is_withdrawn_in_band_if_that_is_off_or_the_caller_has_set_the_request_id() {
    let node = Node::new(Manner::Ends);
    let (channel, _puppets) =
        channel(&node, HedgingLimits::default().withdraw_in_band(false), Notes::default()).await;
    get(&channel).await;
    within(node.dropped.acquire()).await.unwrap().forget();
    assert_eq!((node.named().len(), channel.stats().lingering), (0, 0));

    // The caller may have used the same ID for other calls, which must not end with this one.
    let node = Node::new(Manner::Ends);
    let (channel, _puppets) = self::channel(&node, HedgingLimits::default(), Notes::default()).await;
    let mut request = tonic::Request::new(GetFleetRequest {});
    request.metadata_mut().insert("wardkeep-request-id", Uuid::now_v7().to_string().parse().unwrap());
    within(operator(&channel).get_fleet(request)).await.unwrap();
    within(node.dropped.acquire()).await.unwrap().forget();
    assert_eq!(node.named().len(), 0);
}

#[tokio::test]
async fn a_channel_that_is_closed_leaves_no_loser_behind() {
    let node = Node::new(Manner::Silent);
    let (channel, _puppets) = channel(&node, HedgingLimits::default(), Notes::default()).await;
    get(&channel).await;
    let twin = channel.clone();
    within(channel.close()).await;
    assert_eq!(twin.stats().lingering, 0);
    within(node.dropped.acquire()).await.unwrap().forget();
    // From now on streams are reset, because a closed channel runs no tasks.
    get(&twin).await;
    within(node.dropped.acquire()).await.unwrap().forget();
    assert_eq!(twin.stats().lingering, 0);
}
