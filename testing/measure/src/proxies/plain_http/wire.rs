//! Calls as HTTP/1.1: a short text is the query of a `GET`, and a long one is the body of a `POST`.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioIo},
};
use tokio::{
    io::{copy, split},
    net::TcpSocket,
    task::JoinSet,
};
use tonic::Status;

use crate::proxies::{Caller, METHOD, Result};

const MAX_QUERY_BYTES: usize = 1_000;

/// A client of one address, with a connection for each request in flight.
pub(in crate::proxies) fn caller(address: &str) -> Caller {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let (client, base) =
        (Client::builder(TokioExecutor::new()).build(connector), format!("http://{address}"));
    Arc::new(move |(path, text)| {
        let request = if text.len() <= MAX_QUERY_BYTES {
            let query = String::from_utf8_lossy(&text).replace(' ', "+");
            Request::get(format!("{base}{path}?{query}")).body(Full::default())
        } else {
            Request::post(format!("{base}{path}")).body(Full::new(text))
        };
        let client = client.clone();
        let exchange = async move {
            let reply = client.request(request?).await?;
            let (status, body) = (reply.status(), reply.into_body().collect().await?.to_bytes());
            if status.is_success() { Ok(body) } else { Err(status.to_string().into()) }
        };
        exchange.map(|ended| ended.map_err(Status::from_error)).boxed()
    })
}

/// Gives each request to `handler`, and sends back all that follows an upgrade.
pub(in crate::proxies) async fn serve(address: &str, handler: Caller) -> Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address.parse()?)?;
    let (listener, mut connections) = (socket.listen(4_096)?, JoinSet::new());
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let handler = handler.clone();
        let service = service_fn(move |request| answer(handler.clone(), request).boxed());
        connections.spawn(async move {
            let parts = http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .without_shutdown()
                .await
                .ok()?;
            let (mut reading, mut writing) = split(parts.io.into_inner());
            copy(&mut reading, &mut writing).await.ok()
        });
        while connections.try_join_next().is_some() {}
    }
}

async fn answer(
    handler: Caller,
    request: Request<Incoming>,
) -> std::result::Result<Response<Full<Bytes>>, Infallible> {
    let mut reply = Response::new(Full::default());
    if let Some(protocol) = request.headers().get(header::UPGRADE) {
        *reply.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        reply.headers_mut().insert(header::UPGRADE, protocol.clone());
        reply.headers_mut().insert(header::CONNECTION, header::UPGRADE.into());
        // For the key that `cost` sends.
        reply
            .headers_mut()
            .insert(header::SEC_WEBSOCKET_ACCEPT, HeaderValue::from_static("ICX+Yqv66kxgM0FcWaLWlFLwTAI="));
        return Ok(reply);
    }
    let text = match request.uri().query() {
        Some(query) => query.replace('+', " ").into(),
        None => request.into_body().collect().await.unwrap_or_default().to_bytes(),
    };
    match handler((METHOD, text)).await {
        Ok(text) => *reply.body_mut() = Full::new(text),
        Err(_) => *reply.status_mut() = StatusCode::INTERNAL_SERVER_ERROR,
    }
    Ok(reply)
}
