//! `explain` and `error show` say what a ward was doing when it stalled.

use std::{sync::Mutex, time::Duration};

use serde_json::Value as Json;
use tokio::sync::Notify;
use tonic::{Request, Response, Status};
use tracing::{Instrument as _, info_span};
use wardkeep_kit::LocalNode;
use wardkeep_node::{Node, Ward, WardContext};
use wardkeep_proto::v1::{
    self,
    directory_client::DirectoryClient,
    directory_server::{Directory, DirectoryServer},
};

use super::supervisor;
use crate::binary::{Site, within};

const LIMIT: Duration = Duration::from_millis(500);

static LEDGER: Mutex<()> = Mutex::new(());

fn lock_the_ledger() {
    drop(LEDGER.lock());
}

async fn ask_the_bank() {
    Notify::new().notified().await;
}

struct Stuck;

#[tonic::async_trait]
impl Directory for Stuck {
    type WatchStream = futures_util::stream::Empty<Result<v1::DirectoryView, Status>>;

    async fn watch(
        &self,
        request: Request<v1::WatchDirectoryRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        match request.get_ref().service.as_str() {
            "blocks" => lock_the_ledger(),
            _ => ask_the_bank().instrument(info_span!("payment")).await,
        }
        Err(Status::aborted("too late"))
    }
}

/// Waits until both commands have all of this.
async fn was_doing(site: &Site, ward: &str, expected: &[&str]) {
    let mut shown = String::new();
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let story: Json = site.run(&["explain", ward, "-o", "json"]).await.1.parse().unwrap_or_default();
        let Some(id) = story["stall"]["error_id"].as_str() else { continue };
        let texts = [site.run(&["explain", ward]).await.1, site.run(&["error", "show", id]).await.1];
        if shown != texts[1] {
            shown.clone_from(&texts[1]);
            eprintln!("{shown}");
        }
        if texts.iter().all(|text| expected.iter().all(|part| text.contains(part))) {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[expect(clippy::await_holding_lock, reason = "the wards have to block")]
async fn of_rust_code_the_functions_are_named_whether_it_blocks_or_waits() {
    // A stalled ward is inspected for a limited time, in which other tests must not take all cores.
    wardkeep_kit::alone();
    let Some(()) = wardkeep_kit::own_process() else { return };
    tracing::subscriber::set_global_default(tracing_subscriber::registry()).unwrap();
    within(async {
        let (site, _supervisor) = supervisor("", &[]).await;
        let _locked = LEDGER.lock().unwrap();
        let books = Ward::task("books", |context: WardContext| async move {
            if context.incarnation() == 1 {
                let _ = tokio::join!(context.blocking(|_| lock_the_ledger()), ask_the_bank());
            }
            context.cancelled().await;
            Ok(())
        });
        let shop = Ward::service("shop", |_| DirectoryServer::new(Stuck));
        let node = Node::builder("n")
            .supervisor(site.uri())
            .ward(books.stall_timeout(LIMIT))
            .ward(shop.stall_timeout(LIMIT));
        let node = LocalNode::start(node).await;
        was_doing(
            &site,
            "n/books",
            &["blocks its thread", "lock_the_ledger", "the task waits", "ask_the_bank"],
        )
        .await;
        let blocks = ["/wardkeep.v1.Directory/Watch", "blocks its thread", "Mutex::lock", "lock_the_ledger"];
        let waits = ["/wardkeep.v1.Directory/Watch", "ward.call > payment", "Notified", "ask_the_bank"];
        for (incarnation, how, expected) in [(1, "waits", waits), (2, "blocks", blocks)] {
            node.running("shop", incarnation).await;
            let request = v1::WatchDirectoryRequest { service: how.into() };
            DirectoryClient::new(node.channel().await).watch(request).await.unwrap_err();
            was_doing(&site, "n/shop", &expected).await;
        }
    })
    .await;
}

const PYTHON: &str = r#"
import faulthandler, os, resource, signal, socket, sys, threading
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
exec(sys.argv[1])
file, server = open(__file__), socket.create_server(("127.0.0.1", 0))
client = socket.create_connection(server.getsockname())
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
def read_the_answer():
    client.recv(1)
read_the_answer()
"#;

#[tokio::test]
async fn of_programs_files_sockets_and_python_stacks_are_shown() {
    let Some(python) = wardkeep_kit::python().await else { return };
    within(async {
        let (site, _supervisor) = supervisor("", &[]).await;
        site.write("stuck.py", PYTHON);
        let wards = [
            ("plain", "signal.signal(signal.SIGUSR1, lambda *_: print('disturbed', flush=True))"),
            ("enabled", "faulthandler.enable()"),
            ("registered", "faulthandler.enable(); faulthandler.register(signal.SIGUSR1)"),
        ];
        let file = site.path("stuck.py");
        let ward = |(name, code)| format!("[[ward]]\nname = '{name}'\ncommand = [{python:?}, {file:?}, {code:?}]\nnotify = true\npulse_timeout = '2s'\n");
        site.write("node.toml", &format!("name = 'n'\n{}", wards.map(ward).concat()));
        let _node = site.node().await;
        was_doing(&site, "n/plain", &[") waits", &format!("file {file}"), "listens on 127.0.0.1", "connection to 127.0.0.1"]).await;
        for ward in ["n/enabled", "n/registered"] {
            was_doing(&site, ward, &["line 9 in read_the_answer", "connection to 127.0.0.1"]).await;
        }
        assert!(!site.run(&["logs", "plain"]).await.1.contains("disturbed"));
    })
    .await;
}
