//! From docs/replication.md, docs/replication-node.md and the docs of `wardkeep-client`.

use std::time::Duration;

use tokio::sync::mpsc;
use tower::Layer as _;
use wardkeep_client::{
    CallSummary, Checked, HedgeDelay, Member, Observe, Phase, Policy, Replicate, Replicated,
    ResponseExt as _, Restraint, Withdrawals, Withdrawn, endpoint,
};
use wardkeep_proto::{context, v1::Fate};

use super::{
    Running,
    search::{
        self,
        my_api::{self, search_client::SearchClient},
        query,
    },
    soon, start, uri,
};

struct Calls(mpsc::UnboundedSender<String>);

impl Observe for Calls {
    fn called(&self, call: &CallSummary<'_>) {
        let _ = self.0.send(call.method.to_owned());
    }
}

#[tokio::test]
async fn calls_are_hedged_or_need_a_quorum() {
    let mut running = Running::new();
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        members.push(Member::new(name, uri(&start(&mut running, search::node(name)).await)));
    }
    let (calls, mut observed) = mpsc::unbounded_channel();
    let channel = Replicated::builder()
        .members(members)
        .methods(my_api::FILE_DESCRIPTOR_SET)
        .policy(Policy::Hedged { delay: HedgeDelay::Percentile(95.0), max_attempts: 2 })
        .policy_for("/my.api.Search/Count", Policy::Quorum { equal: 2, of: 3 })
        .restraint(Restraint::default().ask_again(0).step_down(false).withdraw_in_band(false))
        .default_deadline(Duration::from_secs(60))
        .observer(Calls(calls))
        .build()
        .unwrap();
    let mut client = SearchClient::new(channel.clone());

    let reply = client.find(query("ada")).await.unwrap();
    assert_eq!(reply.get_ref().text, "ADA");
    assert_eq!(reply.winner().unwrap().sent_once, None);
    assert!(reply.attempts().iter().any(|attempt| attempt.phase != Phase::Connect));
    assert!(soon(observed.recv()).await.unwrap().ends_with("my.api.Search/Find"));

    let reply = client.count(query("ada")).await.unwrap();
    assert_eq!((reply.get_ref().text.as_str(), reply.attempts().len()), ("3", 3));
    assert_eq!(channel.stats().calls, 2);
    channel.close().await;
}

#[tokio::test]
async fn a_layer_replicates_over_channels_of_the_user() {
    let mut running = Running::new();
    let uri = uri(&start(&mut running, search::node("a")).await);
    let layer: Replicate = Replicated::builder()
        .methods(my_api::FILE_DESCRIPTOR_SET)
        .policy(Policy::All(2))
        .into_layer()
        .unwrap();
    let own = |name| (Member::new(name, &uri), Checked(endpoint(&uri).unwrap().connect_lazy()));
    let reply = SearchClient::new(layer.layer(vec![own("a"), own("b")])).find(query("ada")).await.unwrap();
    assert_eq!(reply.attempts().len(), 2);
}

#[tokio::test]
async fn an_attempt_is_withdrawn_by_hand() {
    let mut running = Running::new();
    let channel = endpoint(&uri(&start(&mut running, search::node("a")).await)).unwrap().connect_lazy();
    let (withdrawals, sending) = Withdrawals::new(channel.clone());
    let id = uuid::Uuid::from_u128(0x0190_0000_0000_7000_8000_0000_0000_0001);
    let calls = async {
        assert_eq!(withdrawals.withdraw(id, 1).await, Withdrawn::Reset, "the node does not know it yet");

        let mut request = tonic::Request::new(query("ada"));
        let name: tonic::metadata::AsciiMetadataKey = context::REQUEST_ID.as_str().parse().unwrap();
        request.metadata_mut().insert(name, id.to_string().parse().unwrap());
        SearchClient::new(channel).find(request).await.unwrap();
        // `Reset` also means that the node took more than 500 ms, which happens on a busy machine.
        loop {
            if let Withdrawn::Ended { fate, .. } = withdrawals.withdraw(id, 1).await {
                break fate;
            }
        }
    };
    tokio::select! {
        fate = soon(calls) => assert_eq!(fate, Fate::Finished),
        () = sending => panic!("withdrawals are no longer sent"),
    }
}

#[test]
fn headers_have_their_names() {
    let headers = [
        (context::CALL_ID, "wardkeep-call-id"),
        (context::ATTEMPT, "wardkeep-attempt"),
        (context::TIED, "wardkeep-tied"),
        (context::BEGAN, "wardkeep-began"),
        (context::LOAD, "wardkeep-load"),
        (context::FATE, "wardkeep-fate"),
        (context::TWIN, "wardkeep-twin"),
        (context::REFUSED, "wardkeep-refused"),
        (context::HOPS, "wardkeep-hops-bin"),
        (context::RETRY_PUSHBACK, "grpc-retry-pushback-ms"),
        (context::GRPC_TIMEOUT, "grpc-timeout"),
        (context::TRACEPARENT, "traceparent"),
    ];
    for (header, name) in headers {
        assert_eq!(header, name);
    }
    assert_eq!((context::HEAD_FLAG, context::MOST_HEAD_BYTES), (0x80, 16 * 1024));
}
