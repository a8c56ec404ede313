//! What untrusted callers learn about errors.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use tonic_types::{ErrorDetails, StatusExt as _};
use tower::layer::util::Identity;
use tracing::{Event, Subscriber, field::Field};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt as _},
    util::SubscriberInitExt as _,
};
use wardkeep_client::{Member, Replicated, endpoint};
use wardkeep_node::{Audience, Node};
use wardkeep_proto::{
    Error,
    error::{Code, ERROR_ID_KEY},
    v1::operator_client::OperatorClient,
};

use crate::support::*;

#[tokio::test]
async fn untrusted_callers_get_deliberate_statuses_with_id_and_retry_hint_and_nothing_else() {
    within(async {
        let node = public_node("node-with-a-secret-name", false).await;
        let mut client = OperatorClient::new(endpoint(&node.uri()).unwrap().connect_lazy());
        for (what, code) in
            [("not found", Code::NotFound), ("internal", Code::Internal), ("panic", Code::Internal)]
        {
            let told = client.start_ward(make(what)).await.unwrap_err();
            assert_eq!(told.code(), code);
            assert_eq!(told.message() == "no such book", what == "not found", "{told:?}");
            let id = told.metadata().get(ERROR_ID_KEY).unwrap().to_str().unwrap().to_owned();
            uuid::Uuid::parse_str(&id).unwrap();
            let details: ErrorDetails = told.get_error_details();
            assert_eq!(details.request_info().unwrap().serving_data, id);
            assert_eq!(details.localized_message().unwrap().message, told.message());
            assert!(details.error_info().is_none(), "{details:?}");
            let everything = format!("{told:?} {:?}", String::from_utf8_lossy(told.details()));
            for secret in ["secret", "asked to", ".rs", "g1-", "wardkeep.v1"] {
                assert!(!everything.contains(secret), "{secret} in {everything}");
            }
            // The status carries no record of ours, so the client makes a new error of it, without the
            // original details.
            assert_ne!(Error::from_status(&told).domain(), "wardkeep.bug");
        }
        node.stop().await;
    })
    .await;
}

#[tokio::test]
async fn callers_through_a_replicated_channel_get_the_error_id_that_the_node_logged() {
    let Some(()) = wardkeep_kit::own_process() else { return };
    within(async {
        let logged = LoggedErrors::default();
        tracing_subscriber::registry().with(logged.clone()).init();
        for layered in [false, true] {
            callers_get_the_logged_id(&logged, layered).await;
        }
    })
    .await;
}

async fn callers_get_the_logged_id(logged: &LoggedErrors, layered: bool) {
    let node = public_node("public", layered).await;
    let member = |change: fn(Member) -> Member| change(Member::new("public", node.uri()));
    let members = [(member(|member| member), true), (member(Member::untrusted), false)];
    for (member, trusted) in members {
        let mut client = OperatorClient::new(Replicated::from_static_members([member]));
        for what in ["not found", "internal", "panic"] {
            let told = client.start_ward(make(what)).await.unwrap_err();
            let error = Error::from_status(&told);
            let key = told.metadata().get(ERROR_ID_KEY).unwrap().to_str().unwrap();
            assert_eq!(key, error.id(), "{what}");
            assert_eq!(error.user_message(), told.message(), "{what}");
            assert_eq!(logged.count("public", error.id()), usize::from(trusted), "{what}: {error:?}");
            // A bug of the node must not count as a bug of the caller, too.
            assert!(!error.is_malformed(), "{what}: {error:?}");
        }
    }
    node.stop().await;
}

/// A node for untrusted callers, whose ward fails on request. `layered` puts the ward behind a layer that
/// changes nothing.
async fn public_node(name: &str, layered: bool) -> LocalNode {
    let node = Node::builder(name).audience(Audience::Untrusted);
    let node = if layered { node.layer(Identity::new()) } else { node };
    let node = LocalNode::start(node.ward(trouble(&Insides::default()))).await;
    node.all_running().await;
    node
}

/// The node and the ID of each logged error.
#[derive(Clone, Default)]
struct LoggedErrors(Arc<Mutex<Vec<[String; 2]>>>);

impl LoggedErrors {
    fn count(&self, node: &str, id: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|[by, what]| by == node && what == id).count()
    }
}

impl<S: Subscriber> Layer<S> for LoggedErrors {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut found = [String::new(), String::new()];
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "node" => found[0] = format!("{value:?}"),
            "error.id" => found[1] = format!("{value:?}"),
            _ => {}
        });
        self.0.lock().unwrap().push(found);
    }
}
