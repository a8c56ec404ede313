//! The web server.

use std::time::Duration;

use axum::{Router, routing::get};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

async fn report() -> &'static str {
    tracing::info!("making a report");
    tokio::time::sleep(Duration::from_secs(2)).await;
    "all orders are in the ledger\n"
}

pub(crate) async fn serve(listener: TcpListener, stop: CancellationToken) -> std::io::Result<()> {
    let router = Router::new().route("/report", get(report));
    axum::serve(listener, router).with_graceful_shutdown(stop.cancelled_owned()).await
}
