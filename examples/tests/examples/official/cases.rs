//! gRPC's official interoperability test cases (`doc/interop-test-descriptions.md` in grpc/grpc), for any
//! channel.
//!
//! Left out are cases that need TLS or credentials, and those that switch compression within a stream, which
//! tonic cannot do.

use std::{fmt::Debug, time::Duration};

use futures_util::{
    StreamExt as _, TryStreamExt as _,
    future::{self, BoxFuture},
    stream,
};
use http::uri::PathAndQuery;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Code, Request, Response, Status, body::Body, client::Grpc, codec::CompressionEncoding::Gzip,
    metadata::MetadataValue,
};
use tower::{BoxError, Service, ServiceExt as _, util::BoxCloneService};

use super::{
    pb::{
        BoolValue, EchoStatus, Empty, ResponseParameters, SimpleRequest, StreamingInputCallRequest,
        StreamingOutputCallRequest, StreamingOutputCallResponse, test_service_client::TestServiceClient,
    },
    service::payload,
};

/// A channel of any kind, with its settings as they are.
pub type Channel = BoxCloneService<http::Request<Body>, http::Response<Body>, Status>;
type Client = TestServiceClient<Channel>;
type Outcome = Result<(), BoxError>;

impl From<Channel> for Client {
    fn from(channel: Channel) -> Self {
        Self::new(channel)
    }
}

pub fn channel<S>(channel: S) -> Channel
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error: Into<BoxError>, Future: Send>
        + Clone
        + Send
        + 'static,
{
    // Generated clients convert the errors of a channel in the same way.
    Channel::new(channel.map_err(|error| Status::from_error(error.into())))
}

const REQUEST_BYTES: i32 = 271_828;
const REPLY_BYTES: i32 = 314_159;
/// Sizes of the messages in streams, from the client and from the server.
const UP: [i32; 4] = [27_182, 8, 1_828, 45_904];
const DOWN: [i32; 4] = [31_415, 9, 2_653, 58_979];
const SPECIAL: &str = "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n";
/// Number of calls in `concurrent_large_unary`.
const MANY: usize = 1_000;

macro_rules! cases {
    ($($case:ident),+ $(,)?) => {
        [$((stringify!($case), (|channel| Box::pin($case(channel.into()))) as Case)),+]
    };
}
type Case = fn(Channel) -> BoxFuture<'static, Outcome>;

/// Runs all cases except for these.
///
/// # Panics
/// Panics with the names of the cases that failed.
pub async fn all_pass(channel: Channel, except: &[&str]) {
    let cases = cases![
        empty_unary,
        large_unary,
        client_compressed_unary,
        server_compressed_unary,
        client_streaming,
        server_streaming,
        server_compressed_streaming,
        ping_pong,
        empty_stream,
        custom_metadata,
        status_code_and_message,
        special_status_message,
        unimplemented_method,
        unimplemented_service,
        cancel_after_begin,
        cancel_after_first_response,
        timeout_on_sleeping_server,
        concurrent_large_unary,
    ];
    let mut failed = Vec::new();
    for (name, case) in cases.into_iter().filter(|(name, _)| !except.contains(name)) {
        match tokio::time::timeout(Duration::from_secs(120), case(channel.clone())).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failed.push(format!("{name}: {error}")),
            Err(_) => failed.push(format!("{name}: hangs")),
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

fn equal<T: PartialEq + Debug>(what: &str, seen: T, wanted: T) -> Outcome {
    if seen == wanted { Ok(()) } else { Err(format!("{what}: {seen:?}, not {wanted:?}").into()) }
}

fn failure<T>(answer: Result<T, Status>) -> Result<Status, BoxError> {
    answer.err().ok_or_else(|| "answered with success".into())
}

fn large() -> SimpleRequest {
    let payload = Some(payload(REQUEST_BYTES));
    SimpleRequest { response_size: REPLY_BYTES, payload, ..Default::default() }
}

/// Asks for a reply of each of these sizes.
fn ask(sizes: &[i32], payload_size: i32) -> StreamingOutputCallRequest {
    let ask = |&size: &i32| ResponseParameters { size, ..Default::default() };
    let response_parameters = sizes.iter().map(ask).collect();
    StreamingOutputCallRequest {
        response_parameters,
        payload: Some(payload(payload_size)),
        ..Default::default()
    }
}

fn size(reply: &StreamingOutputCallResponse) -> i32 {
    reply.payload.as_ref().map_or(-1, |payload| i32::try_from(payload.body.len()).unwrap_or(-1))
}

async fn empty_unary(mut client: Client) -> Outcome {
    client.empty_call(Empty {}).await?;
    Ok(())
}

async fn unary(client: &mut Client, request: SimpleRequest) -> Result<Response<()>, BoxError> {
    let answer = client.unary_call(request).await?;
    let reply = answer.get_ref().payload.as_ref().map_or(0, |payload| payload.body.len());
    equal("bytes of the reply", reply, REPLY_BYTES as usize)?;
    Ok(answer.map(drop))
}

async fn large_unary(mut client: Client) -> Outcome {
    unary(&mut client, large()).await.map(drop)
}

async fn client_compressed_unary(client: Client) -> Outcome {
    let expecting = |value| SimpleRequest { expect_compressed: Some(BoolValue { value }), ..large() };
    let (mut plain, mut compressing) = (client.clone(), client.send_compressed(Gzip));
    let refused = failure(plain.unary_call(expecting(true)).await)?;
    equal("code", refused.code(), Code::InvalidArgument)?;
    unary(&mut compressing, expecting(true)).await?;
    unary(&mut plain, expecting(false)).await.map(drop)
}

async fn server_compressed_unary(client: Client) -> Outcome {
    let mut client = client.accept_compressed(Gzip);
    for value in [true, false] {
        let request = SimpleRequest { response_compressed: Some(BoolValue { value }), ..large() };
        unary(&mut client, request).await?;
    }
    Ok(())
}

async fn client_streaming(mut client: Client) -> Outcome {
    let request = |size| StreamingInputCallRequest { payload: Some(payload(size)), ..Default::default() };
    let answer = client.streaming_input_call(stream::iter(UP.map(request))).await?;
    equal("bytes in all", answer.get_ref().aggregated_payload_size, UP.iter().sum())
}

async fn server_streaming(mut client: Client) -> Outcome {
    let replies = client.streaming_output_call(ask(&DOWN, 0)).await?.into_inner();
    let sizes: Vec<_> = replies.map_ok(|reply| size(&reply)).try_collect().await?;
    equal("sizes", sizes, DOWN.to_vec())
}

async fn server_compressed_streaming(client: Client) -> Outcome {
    let sizes = [31_415, 92_653];
    let mut request = ask(&sizes, 0);
    for (parameters, value) in request.response_parameters.iter_mut().zip([true, false]) {
        parameters.compressed = Some(BoolValue { value });
    }
    let replies = client.accept_compressed(Gzip).streaming_output_call(request).await?.into_inner();
    let seen: Vec<_> = replies.map_ok(|reply| size(&reply)).try_collect().await?;
    equal("sizes", seen, sizes.to_vec())
}

async fn ping_pong(mut client: Client) -> Outcome {
    let (requests, outbound) = mpsc::channel(1);
    requests.send(ask(&DOWN[..1], UP[0])).await?;
    let mut replies = client.full_duplex_call(ReceiverStream::new(outbound)).await?.into_inner();
    for turn in 0..DOWN.len() {
        if turn > 0 {
            requests.send(ask(&DOWN[turn..=turn], UP[turn])).await?;
        }
        equal("size", replies.message().await?.as_ref().map(size), Some(DOWN[turn]))?;
    }
    drop(requests);
    equal("further replies", replies.count().await, 0)
}

async fn empty_stream(mut client: Client) -> Outcome {
    let replies = client.full_duplex_call(stream::empty()).await?.into_inner();
    equal("replies", replies.count().await, 0)
}

async fn custom_metadata(mut client: Client) -> Outcome {
    const INITIAL: (&str, &str) = ("x-grpc-test-echo-initial", "test_initial_metadata_value");
    const TRAILING: (&str, &[u8]) = ("x-grpc-test-echo-trailing-bin", b"\xab\xab\xab");
    fn with<T>(message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert(INITIAL.0, MetadataValue::from_static(INITIAL.1));
        request.metadata_mut().insert_bin(TRAILING.0, MetadataValue::from_bytes(TRAILING.1));
        request
    }
    let echoed = |what: &str, metadata: &tonic::metadata::MetadataMap| {
        let value = metadata.get_bin(TRAILING.0).and_then(|value| value.to_bytes().ok());
        equal(what, value.as_deref(), Some(TRAILING.1))
    };
    // For unary calls, tonic merges initial and trailing metadata.
    let answer = client.unary_call(with(large())).await?;
    equal("initial", answer.metadata().get(INITIAL.0).map(|v| v.as_bytes()), Some(INITIAL.1.as_bytes()))?;
    echoed("trailing", answer.metadata())?;
    let asked = stream::iter([ask(&[REPLY_BYTES], REQUEST_BYTES)]);
    let answer = client.full_duplex_call(with(asked)).await?;
    equal("initial", answer.metadata().get(INITIAL.0).map(|v| v.as_bytes()), Some(INITIAL.1.as_bytes()))?;
    let mut replies = answer.into_inner();
    equal("size", replies.message().await?.as_ref().map(size), Some(REPLY_BYTES))?;
    echoed("trailing", &replies.trailers().await?.unwrap_or_default())
}

async fn status_code_and_message(client: Client) -> Outcome {
    status(client, "test status message").await
}

async fn special_status_message(client: Client) -> Outcome {
    status(client, SPECIAL).await
}

async fn status(mut client: Client, message: &str) -> Outcome {
    let response_status = Some(EchoStatus { code: Code::Unknown as i32, message: message.to_owned() });
    let request = SimpleRequest { response_status: response_status.clone(), ..Default::default() };
    let unary = failure(client.unary_call(request).await)?;
    equal("unary", (unary.code(), unary.message()), (Code::Unknown, message))?;
    let request = StreamingOutputCallRequest { response_status, ..Default::default() };
    let streamed = match client.full_duplex_call(stream::iter([request])).await {
        Ok(replies) => failure(replies.into_inner().message().await)?,
        Err(status) => status,
    };
    equal("streamed", (streamed.code(), streamed.message()), (Code::Unknown, message))
}

async fn unimplemented_method(channel: Channel) -> Outcome {
    unimplemented(channel, "/grpc.testing.TestService/UnimplementedCall").await
}

async fn unimplemented_service(channel: Channel) -> Outcome {
    unimplemented(channel, "/grpc.testing.UnimplementedService/UnimplementedCall").await
}

async fn unimplemented(channel: Channel, path: &'static str) -> Outcome {
    let codec = tonic_prost::ProstCodec::<Empty, Empty>::default();
    let mut client = Grpc::new(channel);
    client.ready().await?;
    let answer = client.unary(Request::new(Empty {}), PathAndQuery::from_static(path), codec).await;
    equal("code", failure(answer)?.code(), Code::Unimplemented)
}

/// In tonic, a caller cancels by dropping the call, so there is no status to check. But other calls on the
/// connection must still work.
async fn cancel_after_begin(mut client: Client) -> Outcome {
    let mut other = client.clone();
    let call = client.streaming_input_call(stream::pending());
    if tokio::time::timeout(Duration::from_millis(50), call).await.is_ok() {
        return Err("answered before the end of the request".into());
    }
    other.empty_call(Empty {}).await?;
    Ok(())
}

async fn cancel_after_first_response(mut client: Client) -> Outcome {
    let requests = stream::iter([ask(&DOWN[..1], UP[0])]).chain(stream::pending());
    let mut replies = client.full_duplex_call(requests).await?.into_inner();
    equal("size", replies.message().await?.as_ref().map(size), Some(DOWN[0]))?;
    drop(replies);
    client.empty_call(Empty {}).await?;
    Ok(())
}

async fn timeout_on_sleeping_server(mut client: Client) -> Outcome {
    let mut request = Request::new(stream::iter([ask(&[], UP[0])]).chain(stream::pending()));
    request.set_timeout(Duration::from_millis(1));
    let status = match client.full_duplex_call(request).await {
        Ok(replies) => failure(replies.into_inner().message().await)?,
        Err(status) => status,
    };
    // If its own timer is first, tonic's channel reports the timeout this way.
    let tonic = status.code() == Code::Cancelled && status.message() == "Timeout expired";
    if tonic { Ok(()) } else { equal(status.message(), status.code(), Code::DeadlineExceeded) }
}

pub async fn concurrent_large_unary(client: Client) -> Outcome {
    let calls = (0..MANY).map(|_| large_unary(client.clone()));
    let answers = future::join_all(calls).await;
    let failed: Vec<_> = answers.into_iter().filter_map(Result::err).collect();
    match failed.first() {
        Some(first) => Err(format!("{} of {MANY} failed, one with {first}", failed.len()).into()),
        None => Ok(()),
    }
}

/// Reads a stream that has no deadline, and a pause before each reply.
pub async fn lasts(channel: Channel, replies: usize, pause: Duration) {
    let mut request = ask(&vec![1; replies], 0);
    for parameters in &mut request.response_parameters {
        parameters.interval_us = i32::try_from(pause.as_micros()).unwrap();
    }
    let stream = Client::new(channel).streaming_output_call(request).await.unwrap().into_inner();
    let seen: Result<Vec<_>, _> = stream.try_collect().await;
    assert_eq!(seen.unwrap().len(), replies);
}
