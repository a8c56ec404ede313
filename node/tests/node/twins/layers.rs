//! What the layers of a node give to a handler, and what they see of losers.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use tokio::time::{sleep, timeout};
use tonic::{Code, body::Body, service::LayerExt as _};
use tower::{
    Service as _, ServiceBuilder,
    layer::layer_fn,
    service_fn,
    util::{BoxCloneSyncService, MapResponseLayer},
};
use tracing::Instrument as _;
use uuid::Uuid;
use wardkeep_node::{Node, NodeBuilder, ServiceWard, Ward};
use wardkeep_proto::v1;

use super::{Caller, WATCH, failure, named};
use crate::support::*;

tokio::task_local! {
    static TENANT: &'static str;
}

type Wards = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;
type Reply = BoxFuture<'static, Result<Response<Body>, Infallible>>;

#[derive(Clone, Default)]
struct Seen {
    /// The span and the task-local value, at each poll of a handler.
    contexts: Arc<Mutex<Vec<[Option<&'static str>; 2]>>>,
    /// The `grpc-status` in the head of each reply that has passed the layer.
    replies: Arc<Mutex<Vec<Option<Code>>>>,
    /// The layer's futures that have ended in any way.
    ended: Counter,
}

impl Seen {
    fn assert_each_poll_had_the_context(&self, case: &str) {
        let contexts = self.contexts.lock().unwrap();
        assert!(contexts.len() >= 2, "{case}");
        assert!(
            contexts.iter().all(|it| *it == [Some("of the layer"), Some("acme")]),
            "{case}: {contexts:?}"
        );
    }
}

fn layered(seen: &Seen, ward: ServiceWard) -> NodeBuilder {
    let seen = seen.clone();
    let layer = layer_fn(move |wards: Wards| {
        let seen = seen.clone();
        service_fn(move |request| -> Reply {
            let seen = seen.clone();
            let reply = TENANT.scope("acme", wards.clone().call(request));
            Box::pin(async move {
                let _ended = OnDrop(seen.ended.clone());
                let reply = reply.instrument(tracing::info_span!("of the layer")).await?;
                let status = tonic::Status::from_header_map(reply.headers());
                seen.replies.lock().unwrap().push(status.map(|it| it.code()));
                Ok(reply)
            })
        })
    });
    Node::builder("n").layer(layer).ward(ward)
}

fn watched(seen: &Seen, insides: &Insides) -> ServiceWard {
    let (seen, insides) = (seen.clone(), insides.clone());
    Ward::service("trouble", move |_| {
        let seen = seen.clone();
        let watch = move |mut reply: Reply| {
            let seen = seen.clone();
            std::future::poll_fn(move |cx| {
                let span = tracing::Span::current().metadata().map(|it| it.name());
                seen.contexts.lock().unwrap().push([span, TENANT.try_get().ok()]);
                reply.as_mut().poll(cx)
            })
        };
        ServiceBuilder::new().map_future(watch).named_layer(Trouble { insides: insides.clone() })
    })
    .descriptors(wardkeep_proto::FILE_DESCRIPTOR_SET)
}

fn enable_spans() -> Option<()> {
    own_process()?;
    tracing::subscriber::set_global_default(tracing_subscriber::registry()).ok()
}

fn deduped(ward: ServiceWard) -> ServiceWard {
    ward.dedupe(Duration::from_secs(60), 100, 1 << 20)
}

#[tokio::test]
async fn a_handler_has_the_context_of_the_layers_with_each_setting() {
    let Some(()) = enable_spans() else { return };
    type Setting = fn(ServiceWard) -> ServiceWard;
    let settings: [(&str, Setting); 4] = [
        ("default", |ward| ward),
        ("stall timeout", |ward| ward.stall_timeout(PATIENCE)),
        ("concurrency", |ward| ward.concurrency(1)),
        ("dedupe", deduped),
    ];
    for (name, setting) in settings {
        for is_tied in [false, true] {
            let (seen, insides) = Default::default();
            with(start(layered(&seen, setting(watched(&seen, &insides)))), async |node| {
                node.all_running().await;
                let mut headers = named(Uuid::now_v7(), 1).to_vec();
                headers.extend(is_tied.then(|| ("wardkeep-tied", "1".to_owned())));
                let reply = Caller::to(node).await.start("moment", &headers).await;
                assert_eq!(reply.header("wardkeep-began").is_some(), is_tied, "{name}");
                assert_eq!(failure(&reply.end().await).0, Code::Ok, "{name}");
            })
            .await;
            seen.assert_each_poll_had_the_context(&format!("{name}, tied: {is_tied}"));
            assert_eq!(*seen.replies.lock().unwrap(), [None], "{name}, tied: {is_tied}");
        }
    }
}

#[tokio::test]
async fn a_shared_run_keeps_its_context_when_its_first_caller_leaves() {
    let Some(()) = enable_spans() else { return };
    let (seen, insides): (Seen, Insides) = Default::default();
    with(start(layered(&seen, deduped(watched(&seen, &insides)))), async |node| {
        node.all_running().await;
        let (caller, id) = (Caller::to(node).await, Uuid::now_v7());
        let first = caller.end_of("gate", &named(id, 1));
        insides.started.reaches(1).await;
        let tied = [named(id, 2).as_slice(), &[("wardkeep-tied", "1".to_owned())]].concat();
        let second = caller.start("gate", &tied).await;

        caller.withdraw(&[(id, 1)]).await;
        assert_eq!(failure(&first.await.unwrap()).1, "WITHDRAWN");
        insides.gate.open();
        assert_eq!(failure(&second.end().await).0, Code::Ok);
        seen.ended.reaches(2).await;
    })
    .await;
    assert_eq!(insides.started.get(), 1);
    seen.assert_each_poll_had_the_context("shared");
}

#[tokio::test]
async fn layers_see_no_reply_of_a_loser_and_one_that_runs_on_keeps_its_context() {
    let Some(()) = enable_spans() else { return };
    let (seen, insides): (Seen, Insides) = Default::default();
    with(start(layered(&seen, watched(&seen, &insides))), async |node| {
        node.all_running().await;
        let caller = Caller::to(node).await;
        let mut losers = 0;
        // A loser runs on once the ward has answered nothing for some seconds.
        while insides.dropped.get() == losers {
            let id = Uuid::now_v7();
            let end = caller.end_of("gate", &named(id, 1));
            losers += 1;
            insides.started.reaches(losers).await;
            let attempts = vec![v1::AttemptRef { call_id: id.as_bytes().to_vec(), attempt: 1 }];
            let has_lost = [("wardkeep-losers", "1".to_owned())];
            caller.call("/wardkeep.v1.Replica/Withdraw", &v1::WithdrawRequest { attempts }, &has_lost).await;
            // A client resets the stream of a loser that does not end.
            let reset = end.abort_handle();
            match timeout(Duration::from_secs(2), end).await {
                Ok(end) => assert_eq!(failure(&end.unwrap()).0, Code::Cancelled),
                Err(_) => reset.abort(),
            }
            sleep(Duration::from_millis(200)).await;
        }
        insides.gate.open();
        insides.returned.reaches(1).await;
        seen.ended.reaches(losers).await;
    })
    .await;
    seen.assert_each_poll_had_the_context("losers");
    assert_eq!(*seen.replies.lock().unwrap(), []);
}

#[tokio::test]
async fn layers_see_a_failure_and_end_when_the_caller_goes() {
    let (seen, insides): (Seen, Insides) = Default::default();
    with(start(layered(&seen, watched(&seen, &insides))), async |node| {
        node.all_running().await;
        let mut client = node.client().await;
        client.start_ward(make("not found")).await.unwrap_err();
        tokio::select! {
            _ = client.start_ward(make("forever")) => unreachable!(),
            () = insides.started.reaches(2) => {}
        }
        insides.dropped.reaches(2).await;
        seen.ended.reaches(2).await;
    })
    .await;
    assert_eq!(*seen.replies.lock().unwrap(), [Some(Code::NotFound)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn behind_layers_the_caller_of_a_handler_that_blocks_gets_an_answer() {
    for setting in [deduped, |ward: ServiceWard| ward.stall_timeout(PATIENCE)] {
        let (seen, insides): (Seen, Insides) = Default::default();
        with(start(layered(&seen, setting(watched(&seen, &insides)))), async |node| {
            node.all_running().await;
            let headers =
                [named(Uuid::now_v7(), 1).as_slice(), &[("grpc-timeout", "200m".to_owned())]].concat();
            let end = Caller::to(node).await.end_of("park", &headers).await.unwrap();
            assert_eq!((failure(&end).0, insides.returned.get()), (Code::DeadlineExceeded, 0));
            insides.gate.open();
        })
        .await;
    }
}

#[tokio::test]
async fn a_call_that_a_layer_has_spawned_outlives_its_caller() {
    let (seen, insides): (Seen, Insides) = Default::default();
    let ended = seen.ended.clone();
    let shield = layer_fn(move |wards: Wards| {
        let ended = ended.clone();
        service_fn(move |request| {
            let (call, ended) = (tokio::spawn(wards.clone().call(request)), OnDrop(ended.clone()));
            async move {
                let _ended = ended;
                call.await.unwrap()
            }
        })
    });
    with(start(Node::builder("n").layer(shield).ward(trouble(&insides))), async |node| {
        node.all_running().await;
        let mut client = node.client().await;
        tokio::select! {
            _ = client.start_ward(make("gate")) => unreachable!(),
            () = insides.started.reaches(1) => {}
        }
        seen.ended.reaches(1).await;
        insides.gate.open();
        insides.returned.reaches(1).await;
    })
    .await;
}

#[tokio::test]
async fn layers_see_the_end_of_a_stream_unless_it_is_withdrawn() {
    let ends = Counter::default();
    let counted = ends.clone();
    let count_ends = MapResponseLayer::new(move |reply: Response<Body>| {
        let ends = counted.clone();
        reply.map(|body| body.inspect_frame(move |frame| _ = frame.trailers_ref().map(|_| ends.add())))
    });
    with(start(Node::builder("n").layer(count_ends).ward(trouble(&Insides::default()))), async |node| {
        node.all_running().await;
        let caller = Caller::to(node).await;
        let watch = |limit| v1::WatchEventsRequest { limit, ..Default::default() };
        caller.call(WATCH, &watch(0), &named(Uuid::now_v7(), 1)).await.end().await;

        let id = Uuid::now_v7();
        let mut endless = caller.call(WATCH, &watch(3), &named(id, 1)).await;
        endless.data().await.unwrap();
        caller.withdraw(&[(id, 1)]).await;
        assert_eq!(failure(&endless.end().await).1, "WITHDRAWN");
    })
    .await;
    assert_eq!(ends.get(), 1);
}
