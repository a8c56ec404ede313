//! What a node does for replicated requests: queues, tied replies, withdrawals and deduplication.

mod dedupe;
mod gate;
mod layers;
mod overload;
mod program;
mod race;
mod tied;
mod withdraw;

use bytes::{BufMut as _, Bytes, BytesMut};
use http::HeaderMap;
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use tokio::task::JoinHandle;
use tonic::body::Body;
use tower::Service as _;
use uuid::Uuid;
use wardkeep_node::ServiceWard;
use wardkeep_proto::v1;

use crate::support::*;

pub const START: &str = "/wardkeep.v1.Operator/StartWard";
pub const WATCH: &str = "/wardkeep.v1.Operator/WatchEvents";

/// Runs a test with a node that hosts this ward, and with a caller of it.
pub async fn with_caller(ward: ServiceWard, test: impl AsyncFnOnce(&LocalNode, Caller)) {
    with(hosting(ward), async |node| test(node, Caller::to(node).await).await).await;
}

/// A reply, frame by frame.
pub struct Raw {
    pub head: http::response::Parts,
    pub body: hyper::body::Incoming,
}

/// A client that speaks plain HTTP/2, without tonic.
#[derive(Clone)]
pub struct Caller(RawChannel);

impl Caller {
    pub async fn to(node: &LocalNode) -> Self {
        Self(RawChannel::connect(node.handle.local_addr(), 5 << 20).await)
    }

    /// A client whose connection has a flow-control window of only 64 KiB.
    pub async fn narrow(node: &LocalNode) -> Self {
        Self(RawChannel::connect(node.handle.local_addr(), 65_535).await)
    }

    /// Sends a request at once. The future completes with the head of the reply. Requests arrive in the order
    /// in which they are sent.
    pub fn call<M: prost::Message>(
        &self,
        path: &str,
        message: &M,
        headers: &[(&'static str, String)],
    ) -> impl Future<Output = Raw> + Send + use<M> {
        let mut body = BytesMut::new();
        body.put_u8(0);
        body.put_u32(u32::try_from(message.encoded_len()).unwrap());
        message.encode(&mut body).unwrap();
        let mut request = http::Request::post(format!("http://n{path}"));
        for (key, value) in [("content-type", "application/grpc".to_owned()), ("te", "trailers".to_owned())]
            .iter()
            .chain(headers)
        {
            request = request.header(*key, value);
        }
        let request = request.body(Body::new(Full::new(body.freeze()))).unwrap();
        let sent = self.0.clone().call(request);
        async move {
            let (head, body) = sent.await.unwrap().into_parts();
            Raw { head, body }
        }
    }

    pub fn start(
        &self,
        what: &str,
        headers: &[(&'static str, String)],
    ) -> impl Future<Output = Raw> + Send + use<> {
        self.call(START, &make(what), headers)
    }

    /// Sends a request at once. A task waits for the end of the reply.
    pub fn end_of(&self, what: &str, headers: &[(&'static str, String)]) -> JoinHandle<HeaderMap> {
        let sent = self.start(what, headers);
        tokio::spawn(async move { sent.await.end().await })
    }

    pub async fn withdraw(&self, names: &[(Uuid, u32)]) -> Vec<v1::AttemptEnd> {
        self.withdraw_losers(names, 0).await
    }

    /// So many of the attempts, from the first, have lost to another.
    pub async fn withdraw_losers(&self, names: &[(Uuid, u32)], losers: usize) -> Vec<v1::AttemptEnd> {
        let attempts = names
            .iter()
            .map(|(id, attempt)| v1::AttemptRef { call_id: id.as_bytes().to_vec(), attempt: *attempt });
        let request = v1::WithdrawRequest { attempts: attempts.collect() };
        let headers = [("wardkeep-losers", losers.to_string())];
        let mut reply = self.call("/wardkeep.v1.Replica/Withdraw", &request, &headers).await;
        let mut data = BytesMut::new();
        while let Some(chunk) = reply.data().await {
            data.extend_from_slice(&chunk);
        }
        v1::WithdrawReply::decode(&data[5..]).unwrap().attempts
    }
}

impl Raw {
    pub fn header(&self, key: &str) -> Option<&str> {
        self.head.headers.get(key).map(|value| value.to_str().unwrap())
    }

    /// The next data frame; `None` after the last one.
    pub async fn data(&mut self) -> Option<Bytes> {
        self.body.frame().await?.unwrap().into_data().ok()
    }

    /// The trailers of the reply; its head if it has no body.
    pub async fn end(mut self) -> HeaderMap {
        if self.head.headers.contains_key("grpc-status") {
            return self.head.headers;
        }
        while let Some(frame) = self.body.frame().await {
            if let Ok(trailers) = frame.unwrap().into_trailers() {
                return trailers;
            }
        }
        panic!("it ended without trailers")
    }
}

/// The code and the reason of the failure in these trailers; an empty reason for a success.
pub fn failure(end: &HeaderMap) -> (tonic::Code, String) {
    let status = tonic::Status::from_header_map(end).expect("a status");
    if status.code() == tonic::Code::Ok {
        return (status.code(), String::new());
    }
    (status.code(), well_formed(&status).reason().to_owned())
}

/// The headers that give an attempt its ID and its number, so that it can be withdrawn.
pub fn named(id: Uuid, attempt: u32) -> [(&'static str, String); 2] {
    [("wardkeep-request-id", id.to_string()), ("wardkeep-attempt", attempt.to_string())]
}

pub fn text<'a>(headers: &'a HeaderMap, key: &str) -> &'a str {
    headers.get(key).unwrap_or_else(|| panic!("no {key} in {headers:?}")).to_str().unwrap()
}

/// Waits until the ward's queue is full. By then, all calls that this caller sent before have arrived.
pub async fn is_full(caller: &Caller) {
    while probe(caller).await != tonic::Code::ResourceExhausted {}
}

/// Waits until there is room in the ward's queue.
pub async fn has_room(caller: &Caller) {
    while probe(caller).await == tonic::Code::ResourceExhausted {}
}

/// The code of a call with a deadline of 20 ms.
async fn probe(caller: &Caller) -> tonic::Code {
    failure(&caller.start("probe", &[("grpc-timeout", "20m".to_owned())]).await.end().await).0
}
