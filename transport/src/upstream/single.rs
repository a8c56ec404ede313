//! One HTTP/1 request on a connection of its own, as a probe makes it.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;
use tower::BoxError;
use wardkeep_proto::tls::Io;

/// Sends a request, and waits for the head of its reply. The connection ends when the reply's body is dropped.
///
/// # Errors
/// Fails if the server closes the connection, or does not speak HTTP/1.
pub async fn send_single(
    stream: Box<dyn Io>,
    request: Request<Bytes>,
) -> Result<Response<impl http_body::Body<Data = Bytes, Error = hyper::Error>>, BoxError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let mut driver = JoinSet::new();
    driver.spawn(connection);

    let reply = sender.send_request(request.map(Full::new)).await?;
    Ok(reply.map(|body| {
        body.map_frame(move |frame| {
            let _ = &driver;
            frame
        })
    }))
}
