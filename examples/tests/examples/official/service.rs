//! The service of the test cases, written for plain tonic.

use std::{future::ready, pin::Pin, time::Duration};

use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderMap, HeaderName, Request as HttpRequest, Response as HttpResponse};
use http_body_util::{BodyExt as _, Either};
use tonic::{
    Code, Request, Response, Status, Streaming,
    body::Body,
    codec::{CompressionEncoding::Gzip, SingleMessageCompressionOverride},
    metadata::MetadataMap,
    server::NamedService,
    service::LayerExt as _,
};
use tower::{BoxError, Service, ServiceExt as _, layer::layer_fn, service_fn};

use super::pb::{
    BoolValue, EchoStatus, Empty, Payload, ResponseParameters, SimpleRequest, SimpleResponse,
    StreamingInputCallRequest, StreamingInputCallResponse, StreamingOutputCallRequest,
    StreamingOutputCallResponse,
    test_service_server::{TestService, TestServiceServer},
};

pub struct Official;

#[tonic::async_trait]
impl TestService for Official {
    async fn empty_call(&self, _: Request<Empty>) -> Result<Response<Empty>, Status> {
        Ok(Response::new(Empty {}))
    }

    async fn unary_call(&self, request: Request<SimpleRequest>) -> Result<Response<SimpleResponse>, Status> {
        check_compression(request.metadata(), request.get_ref().expect_compressed)?;
        let request = request.into_inner();
        echo(request.response_status)?;
        let mut response = Response::new(SimpleResponse { payload: Some(payload(request.response_size)) });
        if request.response_compressed == Some(BoolValue { value: false }) {
            response.extensions_mut().insert(SingleMessageCompressionOverride::Disable);
        }
        Ok(response)
    }

    type StreamingOutputCallStream = Replies;

    async fn streaming_output_call(
        &self,
        request: Request<StreamingOutputCallRequest>,
    ) -> Result<Response<Replies>, Status> {
        Ok(Response::new(replies(Ok(request.into_inner()))))
    }

    async fn streaming_input_call(
        &self,
        request: Request<Streaming<StreamingInputCallRequest>>,
    ) -> Result<Response<StreamingInputCallResponse>, Status> {
        let (metadata, _, mut requests) = request.into_parts();
        let mut size = 0;
        while let Some(StreamingInputCallRequest { payload, expect_compressed }) = requests.message().await? {
            check_compression(&metadata, expect_compressed)?;
            size += payload.map_or(0, |payload| payload.body.len());
        }
        let aggregated_payload_size = i32::try_from(size).map_err(|_| Status::out_of_range("too much"))?;
        Ok(Response::new(StreamingInputCallResponse { aggregated_payload_size }))
    }

    type FullDuplexCallStream = Replies;

    async fn full_duplex_call(
        &self,
        request: Request<Streaming<StreamingOutputCallRequest>>,
    ) -> Result<Response<Replies>, Status> {
        Ok(Response::new(request.into_inner().map(replies).flatten().boxed()))
    }
}

type Replies = Pin<Box<dyn Stream<Item = Result<StreamingOutputCallResponse, Status>> + Send>>;

fn replies(request: Result<StreamingOutputCallRequest, Status>) -> Replies {
    let request = request.and_then(|mut request| {
        echo(request.response_status.take())?;
        Ok(request)
    });
    match request {
        Ok(request) => stream::iter(request.response_parameters).then(reply).boxed(),
        Err(status) => stream::once(ready(Err(status))).boxed(),
    }
}

async fn reply(asked: ResponseParameters) -> Result<StreamingOutputCallResponse, Status> {
    tokio::time::sleep(Duration::from_micros(u64::try_from(asked.interval_us).unwrap_or_default())).await;
    Ok(StreamingOutputCallResponse { payload: Some(payload(asked.size)) })
}

pub fn payload(size: i32) -> Payload {
    Payload { body: vec![0; usize::try_from(size).unwrap_or_default()], ..Default::default() }
}

fn echo(status: Option<EchoStatus>) -> Result<(), Status> {
    status.map_or(Ok(()), |status| Err(Status::new(Code::from_i32(status.code), status.message)))
}

/// Checks the encoding of the whole stream, because tonic does not tell services which of the messages are
/// compressed.
fn check_compression(metadata: &MetadataMap, expected: Option<BoolValue>) -> Result<(), Status> {
    let is_compressed = metadata.get("grpc-encoding").is_some_and(|encoding| encoding == "gzip");
    match expected {
        Some(BoolValue { value }) if value != is_compressed => {
            Err(Status::invalid_argument(format!("compressed: {is_compressed}, expected: {value}")))
        }
        _ => Ok(()),
    }
}

const INITIAL: HeaderName = HeaderName::from_static("x-grpc-test-echo-initial");
const TRAILING: HeaderName = HeaderName::from_static("x-grpc-test-echo-trailing-bin");

/// The service, with a layer that echoes metadata. A layer has to do that, because tonic's handlers cannot
/// send trailers.
pub fn server() -> impl Service<
    HttpRequest<Body>,
    Response = HttpResponse<impl http_body::Body<Data = bytes::Bytes, Error = BoxError> + Send + 'static>,
    Error = std::convert::Infallible,
    Future: Send,
> + NamedService
+ Clone
+ Send
+ Sync
+ 'static {
    let server = TestServiceServer::new(Official).accept_compressed(Gzip).send_compressed(Gzip);
    layer_fn(|server: TestServiceServer<Official>| {
        service_fn(move |request: HttpRequest<Body>| {
            let initial = request.headers().get(INITIAL).cloned();
            let trailing = request.headers().get(TRAILING).cloned();
            let answer = server.clone().oneshot(request);
            async move {
                let mut response = answer.await?;
                response.headers_mut().extend(initial.map(|value| (INITIAL, value)));
                Ok(response.map(|body| match trailing {
                    Some(value) => {
                        let trailers = HeaderMap::from_iter([(TRAILING, value)]);
                        Either::Left(body.with_trailers(ready(Some(Ok(trailers)))))
                    }
                    None => Either::Right(body),
                }))
            }
        })
    })
    .named_layer(server)
}
