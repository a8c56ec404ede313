//! An ordinary tonic service that has adopted wardkeep: see `docs/guides/existing-service.md`.
//!
//! [`plain`] is how it served before, and [`node`] how it does now. All other files know nothing of wardkeep.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod consumer;
mod layers;
mod node;
mod orders;
mod plain;
mod telemetry;
mod web;

use std::{net::SocketAddr, path::PathBuf};

use clap::Parser;
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Takes orders over gRPC, writes them to a ledger, and has a web page
#[derive(Parser)]
struct Flags {
    #[arg(long, default_value = "127.0.0.1:50051")]
    listen: SocketAddr,
    #[arg(long, default_value = "127.0.0.1:8080")]
    http: SocketAddr,
    #[arg(long, default_value = "ledger.txt")]
    ledger: PathBuf,
    /// Send traces to this OTLP collector
    #[arg(long)]
    otlp: Option<String>,
    #[arg(long, default_value = "http://127.0.0.1:7400")]
    supervisor: String,
    /// Serve with tonic alone
    #[arg(long)]
    plain: bool,
}

/// What the program has running beside its gRPC server.
#[derive(Clone)]
struct App {
    stop: CancellationToken,
    tasks: TaskTracker,
    traces: telemetry::Traces,
}

impl App {
    /// Lets the web server finish its requests, and sends the last spans.
    async fn shut_down(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.traces.flush().await;
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let flags = Flags::parse();
    let traces = telemetry::init(flags.otlp.as_deref())?;
    let app = App { stop: CancellationToken::new(), tasks: TaskTracker::new(), traces };

    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = app.stop.clone();
    app.tasks.spawn(async move {
        tokio::select! {
            _ = terminate.recv() => stop.cancel(),
            _ = interrupt.recv() => stop.cancel(),
            () = stop.cancelled() => {}
        }
    });
    let pages = TcpListener::bind(flags.http).await?;
    println!("pages on {}", pages.local_addr()?);
    app.tasks.spawn(web::serve(pages, app.stop.clone()));

    let (queue, consumer) = consumer::new(flags.ledger.clone());
    let shop = orders::Shop { queue };
    let served = if flags.plain {
        plain::serve(&flags, &app, shop, consumer).await
    } else {
        node::serve(&flags, &app, shop, consumer).await
    };
    app.shut_down().await;
    served
}
