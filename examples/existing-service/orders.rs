//! The gRPC service.

use anyhow::Context as _;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

pub(crate) use self::pb::orders_server::OrdersServer;
use self::pb::{Order, Receipt, orders_server::Orders};
use crate::layers::TENANT;

#[allow(unreachable_pub)]
mod pb {
    tonic::include_proto!("orders");
}

pub(crate) const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("orders");

#[derive(Clone)]
pub(crate) struct Shop {
    pub(crate) queue: mpsc::Sender<String>,
}

impl Shop {
    async fn enqueue(&self, item: &str) -> anyhow::Result<()> {
        assert!(item != "panic", "the price list is empty");
        anyhow::ensure!(item != "broken", "the stock is locked");
        self.queue.send(item.to_owned()).await.context("the queue is closed")
    }
}

#[tonic::async_trait]
impl Orders for Shop {
    async fn place(&self, request: Request<Order>) -> Result<Response<Receipt>, Status> {
        let item = request.into_inner().item;
        if item.is_empty() {
            return Err(Status::invalid_argument("name an item"));
        }

        tracing::Span::current().record("item", &item);
        self.enqueue(&item).await.map_err(|error| Status::internal(format!("{error:#}")))?;
        tracing::info!("order taken");
        Ok(Response::new(Receipt { tenant: TENANT.get() }))
    }
}
