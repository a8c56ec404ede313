//! Where records come from: a supervisor, or a proxy that has none.

use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use prost::Message as _;
use tokio::{net::TcpStream, time::timeout};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::{CheckedChannel, MAX_REPLY_BYTES, Session},
};
use wardkeep_proto::v1::{RequestList, RequestQuery, requests_client::RequestsClient};
use wardkeep_transport::upstream::send_single;

pub(super) enum Source<'a> {
    Supervisor(CheckedChannel),
    /// The address of its metrics.
    Proxy(&'a str),
}

impl Source<'_> {
    pub(super) async fn ask(&self, session: &Session, query: RequestQuery) -> Result<RequestList, Failure> {
        match self {
            Self::Supervisor(channel) => {
                let mut client =
                    RequestsClient::new(channel.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
                session.ask(client.list_requests(session.request(query))).await
            }
            Self::Proxy(address) => timeout(session.timeout, ask_proxy(address, &query))
                .await
                .map_err(|_| Failure::no_answer(address))?,
        }
    }
}

async fn ask_proxy(address: &str, query: &RequestQuery) -> Result<RequestList, Failure> {
    let wrong =
        || Failure::usage(format!("{address} has no records; name the --http-listen address of a proxy"));
    let address = address.trim_start_matches("http://").trim_end_matches('/');
    let stream = TcpStream::connect(address).await.map_err(|error| Failure::unreachable(address, &error))?;

    // If this is the port for callers by mistake, no program has such a path.
    let request = Request::post("/.wardkeep/requests")
        .header(header::HOST, "localhost")
        .body(query.encode_to_vec().into());
    let reply = send_single(Box::new(stream), request.map_err(|_| wrong())?).await.map_err(|_| wrong())?;
    if reply.status() == StatusCode::FORBIDDEN {
        return Err(Failure::new(
            Exit::Denied,
            "run this on the machine of the proxy, as its user or as root",
        ));
    }
    if reply.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/protobuf") {
        return Err(wrong());
    }
    let body = Limited::new(reply.into_body(), MAX_REPLY_BYTES).collect().await;
    RequestList::decode(body.map_err(|error| Failure::unreachable(address, &*error))?.to_bytes())
        .map_err(|_| wrong())
}
