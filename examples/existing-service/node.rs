//! Serves with a wardkeep node.

use std::time::Duration;

use wardkeep_node::{Node, Ward};
use wardkeep_proto::error::ReportExt as _;

use crate::{
    App, Flags,
    consumer::Consumer,
    layers::layers,
    orders::{DESCRIPTORS, OrdersServer, Shop},
};

pub(crate) async fn serve(flags: &Flags, app: &App, shop: Shop, consumer: Consumer) -> anyhow::Result<()> {
    let consumer = Ward::task("consumer", move |context| {
        let consume = consumer.clone().run(context.cancellation().clone());
        async move { consume.await.unexpected() }
    });
    let orders = Ward::service("orders", move |_| OrdersServer::new(shop.clone()));

    let node = Node::builder("shop-{hostname}")
        .supervisor(&flags.supervisor)
        .descriptors(DESCRIPTORS)
        .layer(layers())
        .ward(consumer)
        .ward(orders.stall_timeout(Duration::from_secs(10)))
        .before_restart(app.clone().shut_down())
        .bind(&flags.listen.to_string())
        .await?;
    println!("listening on {}", node.local_addr());
    Ok(node.run_until(app.stop.cancelled()).await?)
}
