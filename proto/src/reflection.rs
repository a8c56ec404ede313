//! A client of [gRPC server reflection](https://github.com/grpc/grpc/blob/master/doc/server-reflection.md). It uses v1,
//! or v1alpha if the server has no v1.

use std::{collections::BTreeSet, future::ready};

use futures_util::stream;
use http::uri::PathAndQuery;
use prost::Message;
use prost_types::FileDescriptorProto;
use tonic::{
    Code, Request, Status,
    body::Body,
    client::{Grpc, GrpcService},
};
use tonic_prost::ProstCodec;

/// Both versions use the same messages.
const V1: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";

const V1ALPHA: &str = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";

/// Most files, and most bytes in them, so that a faulty server cannot send files for ever.
const MAX_FILES: usize = 1_000;

const MAX_BYTES: usize = 32 << 20;

/// Asks one server about its services. The questions have no time limit of their own.
///
/// ```no_run
/// # async fn example(channel: tonic::transport::Channel) -> Result<(), tonic::Status> {
/// use wardkeep_proto::reflection::Reflection;
///
/// let mut server = Reflection::new(tonic::client::Grpc::new(channel));
/// let services = server.services().await?;
/// let descriptors = server.defining(&services).await?.into_descriptor_set();
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Reflection<S> {
    grpc: Grpc<S>,
    path: &'static str,
}

/// Descriptors as a server has sent them.
#[derive(Clone, PartialEq, Message)]
pub struct Files {
    /// One encoded `FileDescriptorProto` for each file.
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub encoded: Vec<Vec<u8>>,
}

impl Files {
    /// Encodes them as a `FileDescriptorSet`.
    pub fn into_descriptor_set(self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

impl<S: GrpcService<Body, ResponseBody = Body>> Reflection<S> {
    /// Creates a client.
    pub fn new(grpc: Grpc<S>) -> Self {
        Self { grpc, path: V1 }
    }

    /// The full names of the services that the server offers.
    ///
    /// # Errors
    /// Fails with `UNIMPLEMENTED` if the server has no reflection, or with the reason why it did not answer.
    pub async fn services(&mut self) -> Result<Vec<String>, Status> {
        let answer = self.ask(Question { list_services: Some(String::new()), ..Default::default() }).await?;
        Ok(answer.services.ok_or_else(unexpected)?.all.into_iter().map(|service| service.name).collect())
    }

    /// The files that define these symbols, with their imports. Imports that the server does not have are left out:
    /// many do not serve the well-known types.
    ///
    /// # Errors
    /// Fails like [`services`](Self::services), or with `NOT_FOUND` if the server does not know a symbol.
    pub async fn defining(&mut self, symbols: &[String]) -> Result<Files, Status> {
        let about = |symbol: &String| Question { symbol: Some(symbol.clone()), ..Default::default() };
        let mut questions: Vec<_> = symbols.iter().map(about).collect();
        let (mut files, mut received, mut wanted, mut bytes) =
            (Files::default(), BTreeSet::new(), BTreeSet::new(), 0);
        while let Some(question) = questions.pop() {
            if question.file.as_ref().is_some_and(|name| received.contains(name)) {
                continue;
            }
            let is_import = question.file.is_some();
            let found = match self.ask(question).await {
                Err(status) if is_import && status.code() == Code::NotFound => continue,
                answer => answer?.files.ok_or_else(unexpected)?,
            };
            for encoded in found.encoded {
                let file = FileDescriptorProto::decode(&*encoded).map_err(|e| {
                    Status::internal(format!("it sent descriptors that cannot be decoded: {e}"))
                })?;
                if received.insert(file.name().to_owned()) {
                    let imports = file.dependency.into_iter().filter(|name| wanted.insert(name.clone()));
                    questions.extend(imports.map(|name| Question { file: Some(name), ..Default::default() }));
                    bytes += encoded.len();
                    files.encoded.push(encoded);
                }
            }
            if received.len().max(wanted.len()) > MAX_FILES || bytes > MAX_BYTES {
                return Err(Status::internal("it sent too many descriptor files"));
            }
        }
        Ok(files)
    }

    async fn ask(&mut self, question: Question) -> Result<Answer, Status> {
        match self.exchange(question).await? {
            Answer { error: Some(error), .. } => Err(Status::new(error.code.into(), error.message)),
            answer => Ok(answer),
        }
    }

    /// Sends a `ServerReflectionRequest`, and returns the `ServerReflectionResponse`.
    ///
    /// # Errors
    /// Fails like [`services`](Self::services).
    pub async fn exchange<Q, A>(&mut self, question: Q) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        loop {
            self.grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
            let (request, path) =
                (Request::new(stream::once(ready(question.clone()))), PathAndQuery::from_static(self.path));
            let answer = match self.grpc.streaming(request, path, ProstCodec::<Q, A>::default()).await {
                Ok(answers) => answers.into_inner().message().await,
                Err(status) => Err(status),
            };
            match answer {
                Err(status) if status.code() == Code::Unimplemented && self.path == V1 => self.path = V1ALPHA,
                answer => return answer?.ok_or_else(unexpected),
            }
        }
    }
}

fn unexpected() -> Status {
    Status::internal("unexpected reply from server reflection")
}

// The fields of `reflection.proto` that are needed. tonic-reflection has them, too, but nodes can be built without it.

#[derive(Clone, PartialEq, Message)]
struct Question {
    #[prost(string, optional, tag = "3")]
    file: Option<String>,
    #[prost(string, optional, tag = "4")]
    symbol: Option<String>,
    #[prost(string, optional, tag = "7")]
    list_services: Option<String>,
}

#[derive(PartialEq, Message)]
struct Answer {
    #[prost(message, optional, tag = "4")]
    files: Option<Files>,
    #[prost(message, optional, tag = "6")]
    services: Option<Services>,
    #[prost(message, optional, tag = "7")]
    error: Option<tonic_types::pb::Status>,
}

#[derive(PartialEq, Message)]
struct Services {
    #[prost(message, repeated, tag = "1")]
    all: Vec<Service>,
}

#[derive(PartialEq, Message)]
struct Service {
    #[prost(string, tag = "1")]
    name: String,
}
