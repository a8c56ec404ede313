//! A request that aborts the process, sent to several nodes at once: the fleet finds out, and refuses it.

use std::time::Duration;

use tonic::{Code, Status};
use wardkeep_client::{Replicated, ReplicationPolicy};
use wardkeep_examples::pb::{
    self, TroubleReply, TroubleRequest, trouble_client::TroubleClient, trouble_request::Kind,
};
use wardkeep_kit::connect;
use wardkeep_proto::{
    Error,
    v1::{ConfigRequest, EventKind, Fleet, WardRequest, operator_client::OperatorClient},
};

use crate::support::{FleetView, launching, pids, supervise, within_time};

const NODES: usize = 5;

/// Sends a request to three nodes at once.
async fn make(client: &Replicated, kind: Kind, millis: u32) -> Result<TroubleReply, Status> {
    let request = TroubleRequest { kind: kind.into(), millis, ..Default::default() };
    TroubleClient::new(client.clone()).make(request).await.map(tonic::Response::into_inner)
}

/// Waits until all nodes have the supervisor's rules: a node answers a command after it has read what came before.
async fn rules_have_arrived(view: &FleetView) {
    for number in 0..NODES {
        let request =
            ConfigRequest { node: format!("trouble-{number}"), dry_run: true, ..Default::default() };
        // Any answer will do.
        let _ = view.operator.clone().apply_config(request).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_kills_nodes_is_refused_everywhere_until_an_operator_allows_it() {
    within_time(Duration::from_secs(120), async {
        let (supervisor, uri) = supervise(launching(NODES)).await;
        let view = FleetView::of(&uri).await;
        let before = view.until(pids(NODES)).await;
        let client = Replicated::builder()
            .directory(&uri, "wardkeep.examples.v1.Trouble")
            .descriptors(pb::FILE_DESCRIPTOR_SET)
            .policy(ReplicationPolicy::All(3))
            .build()
            .unwrap();
        make(&client, Kind::Ok, 0).await.unwrap();

        // The client retries, but not after nodes have died of the call.
        let failed = Error::from_status(&make(&client, Kind::Abort, 0).await.unwrap_err());
        assert_eq!((failed.reason(), failed.retry_after()), ("NODES_DIED", None), "{failed}");

        let blocked =
            |fleet: &Fleet| fleet.wards.iter().find_map(|ward| ward.blocked_requests.first().cloned());
        let blocked = view.until(blocked).await;
        assert_eq!(blocked.request.unwrap().method, "/wardkeep.examples.v1.Trouble/Make");
        let after = view.until(pids(NODES)).await;
        let died = before.iter().filter(|pid| !after.contains(pid)).count();
        assert!((2..=3).contains(&died), "{died} nodes died");

        rules_have_arrived(&view).await;
        for n in 0..20 {
            let refused = make(&client, Kind::Abort, 0).await.unwrap_err();
            assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
            let error = Error::from_status(&refused);
            assert!(error.what().contains(&blocked.error_id), "{error}");
            make(&client, Kind::Ok, n).await.expect("other requests are not affected");
        }
        assert_eq!(view.until(pids(NODES)).await, after, "nothing more has died");
        let history = view.history().await;
        let event = history.iter().find(|event| event.kind() == EventKind::RequestBlocked).unwrap();
        assert!(event.text.contains("died while they worked on it"), "{}", event.text);
        assert_eq!(event.error.as_ref().unwrap().id, blocked.error_id);

        let channel = connect(&uri).await;
        let mut operator = OperatorClient::new(channel);
        let (node, ward) = ("trouble-0".to_owned(), "trouble".to_owned());
        operator.unblock_ward(WardRequest { node, ward, ..Default::default() }).await.unwrap();
        view.until(|fleet| fleet.wards.iter().all(|ward| ward.blocked_requests.is_empty()).then_some(()))
            .await;
        rules_have_arrived(&view).await;
        let failed = make(&client, Kind::Abort, 0).await.unwrap_err();
        assert_eq!(failed.code(), Code::Unavailable, "nodes get the request again: {failed:?}");
        supervisor.stop().await;
    })
    .await;
}
