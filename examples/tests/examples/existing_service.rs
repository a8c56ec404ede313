//! The program of `docs/guides/existing-service.md` does under a node what it does under plain tonic.

use std::{
    process::Stdio,
    sync::{Arc, Mutex},
};

use nix::sys::signal::Signal;
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    trace::v1::Span,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::Command,
};
use tonic::{
    Code, Request, Response, Status,
    transport::{Channel, Server, server::TcpIncoming},
};
use wardkeep::supervisor::Supervisor;
use wardkeep_kit::{connect, within};
use wardkeep_proto::v1::{self, operator_client::OperatorClient};

use self::pb::orders_client::OrdersClient;
use crate::support::{FleetView, Process, Running, supervise};

mod pb {
    tonic::include_proto!("orders");
}

const TRACE: [u8; 16] = [0x11; 16];
const TRACEPARENT: &str = "00-11111111111111111111111111111111-2222222222222222-01";

#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<Span>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request.into_inner().resource_spans.into_iter().flat_map(|it| it.scope_spans);
        self.0.lock().unwrap().extend(scopes.flat_map(|it| it.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// A supervisor and a collector.
struct World {
    supervisor: String,
    otlp: String,
    spans: Collector,
    folder: tempfile::TempDir,
    _running: [Running; 2],
}

impl World {
    async fn start() -> Self {
        let (running, supervisor) = supervise(Supervisor::builder()).await;
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let spans = Collector::default();
        let collector = Server::builder().add_service(TraceServiceServer::new(spans.clone()));
        Self {
            supervisor,
            otlp: format!("http://{}", incoming.local_addr().unwrap()),
            spans,
            folder: tempfile::tempdir().unwrap(),
            _running: [
                running,
                Running::new(|stop| async {
                    collector.serve_with_incoming_shutdown(incoming, stop.cancelled_owned()).await.unwrap();
                    Ok(())
                }),
            ],
        }
    }

    async fn shop(&self, ledger: &str, is_plain: bool) -> Shop {
        let mut command = Command::new(env!("CARGO_BIN_EXE_existing-service"));
        command.args(["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--ledger", ledger]);
        command
            .args(["--otlp", &self.otlp, "--supervisor", &self.supervisor])
            .args(is_plain.then_some("--plain"));
        command
            .current_dir(&self.folder)
            .env("RUST_LOG", "info")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut process = Process::start(&mut command);
        let pages = process.out.word_after("pages on ").await;
        let uri = format!("http://{}", process.out.word_after("listening on ").await);
        if !is_plain {
            FleetView::of(&self.supervisor).await.runs(&node_name(), "orders", 1).await;
        }
        let client = OrdersClient::new(connect(&uri).await);
        Shop { process, pages, client }
    }

    fn ledger(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("ledger")).unwrap()
    }

    /// The attributes and events of the program's own span in the caller's trace.
    fn span_of_order(&self) -> (bool, Vec<String>) {
        let spans = self.spans.0.lock().unwrap();
        let span = spans.iter().find(|it| it.trace_id == TRACE && it.name == "order").unwrap();
        (
            span.attributes.iter().any(|it| it.key == "item"),
            span.events.iter().map(|it| it.name.clone()).collect(),
        )
    }

    async fn errors(&self) -> Vec<v1::ErrorGroup> {
        let mut operator = OperatorClient::new(self.channel().await);
        operator.list_errors(v1::ListErrorsRequest {}).await.unwrap().into_inner().groups
    }

    async fn channel(&self) -> Channel {
        connect(&self.supervisor).await
    }
}

fn node_name() -> String {
    format!("shop-{}", wardkeep_proto::machine_name())
}

struct Shop {
    process: Process,
    pages: String,
    client: OrdersClient<Channel>,
}

impl Shop {
    async fn order(&mut self, item: &str) -> Result<String, Status> {
        let mut request = Request::new(pb::Order { item: item.to_owned() });
        request.metadata_mut().insert("x-tenant", "acme".parse().unwrap());
        if item == "tea" {
            request.metadata_mut().insert("traceparent", TRACEPARENT.parse().unwrap());
        }
        Ok(self.client.place(request).await?.into_inner().tenant)
    }

    /// Asks for the slow page, and returns when the program works on it.
    async fn begin_report(&mut self) -> TcpStream {
        let mut page = TcpStream::connect(&self.pages).await.unwrap();
        page.write_all(b"GET /report HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n").await.unwrap();
        self.process.err.says("making a report").await;
        page
    }
}

async fn assert_is_finished(mut page: TcpStream) {
    let mut reply = String::new();
    page.read_to_string(&mut reply).await.unwrap();
    assert!(reply.ends_with("all orders are in the ledger\n"), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_logs_traces_and_the_shutdown_are_the_same_as_under_tonic() {
    for is_plain in [true, false] {
        within(async {
            let world = World::start().await;
            let mut shop = world.shop("ledger", is_plain).await;
            assert_eq!(shop.order("tea").await.unwrap(), "acme");
            assert!(shop.process.err.says("order taken").await.contains("order{item=\"tea\"}"));

            let refused = shop.order("").await.unwrap_err();
            assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, "name an item"));
            assert_eq!(shop.order("broken").await.unwrap_err().code(), Code::Internal);
            shop.order("panic").await.unwrap_err();
            shop.process.err.says("crash report: panicked at").await;
            shop.order("milk").await.unwrap();

            let page = shop.begin_report().await;
            shop.process.signal(Signal::SIGTERM);
            assert_is_finished(page).await;
            assert!(shop.process.ended().await.success());
            assert_eq!(world.ledger(), "tea\nmilk\n");
            assert_eq!(world.span_of_order(), (true, vec!["order taken".to_owned()]));
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_last_flush_that_fails_is_logged_and_the_supervisor_hears_of_it() {
    for is_plain in [true, false] {
        within(async {
            let world = World::start().await;
            let mut shop = world.shop("no/such/folder", is_plain).await;
            shop.order("tea").await.unwrap();
            shop.process.signal(Signal::SIGTERM);
            shop.process.err.says("cannot write the last batch").await;
            shop.process.ended().await;

            let errors = Vec::from_iter(world.errors().await.into_iter().map(|it| it.last_what));
            assert_eq!(errors, Vec::from_iter((!is_plain).then_some("cannot write the last batch")));
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_in_place_runs_the_shutdown_of_the_program() {
    within(async {
        let world = World::start().await;
        let mut shop = world.shop("ledger", false).await;
        shop.order("tea").await.unwrap();
        let page = shop.begin_report().await;

        let request = v1::NodeRequest { node: node_name(), ..Default::default() };
        let outcome = OperatorClient::new(world.channel().await).restart_node(request).await.unwrap();
        assert_eq!(outcome.into_inner().after.unwrap().info.unwrap().pid, shop.process.pid());
        assert_is_finished(page).await;
        assert_eq!(world.ledger(), "tea\n");
        assert!(world.span_of_order().0);
        assert_eq!(world.errors().await, []);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_that_takes_too_long_is_cut_off_and_named() {
    within(async {
        let world = World::start().await;
        let mut shop = world.shop("ledger", false).await;
        let mut events = FleetView::of(&world.supervisor).await.events().await;
        let _page = shop.begin_report().await;

        let drain_timeout = Some(wardkeep_proto::duration(std::time::Duration::ZERO));
        let request = v1::NodeRequest { node: node_name(), drain_timeout, ..Default::default() };
        OperatorClient::new(world.channel().await).restart_node(request).await.unwrap();
        events.says("before_restart").await;
    })
    .await;
}
