//! Serves with tonic alone.

use tonic::transport::{Server, server::TcpIncoming};

use crate::{
    App, Flags,
    consumer::Consumer,
    layers::layers,
    orders::{OrdersServer, Shop},
};

pub(crate) async fn serve(flags: &Flags, app: &App, shop: Shop, consumer: Consumer) -> anyhow::Result<()> {
    let consume = consumer.run(app.stop.clone());
    app.tasks.spawn(async {
        if let Err(error) = consume.await {
            tracing::error!("{error:#}");
        }
    });

    let incoming = TcpIncoming::bind(flags.listen)?;
    println!("listening on {}", incoming.local_addr()?);
    let router = Server::builder().layer(layers()).add_service(OrdersServer::new(shop));
    Ok(router.serve_with_incoming_shutdown(incoming, app.stop.cancelled()).await?)
}
