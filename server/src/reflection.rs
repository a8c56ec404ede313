//! gRPC server reflection, for a server that answers for others. Files are sent as they came, with their custom options.
//! The server of tonic-reflection ends its stream at an unknown symbol, and knows no extensions.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use prost::{DecodeError, Message as _};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status, Streaming, body::Body, client::Grpc};
use tonic_reflection::pb::{
    v1::{
        self, ServerReflectionRequest, ServerReflectionResponse,
        server_reflection_request::MessageRequest as Question,
        server_reflection_response::MessageResponse as Answer,
        server_reflection_server::{ServerReflection, ServerReflectionServer},
    },
    v1alpha,
};
use tower::{ServiceExt as _, service_fn};
use wardkeep_proto::{checked::Checked, reflection, trace::unlogged};

use crate::boxed_service::{Backend, Backends, BoxedService, Others};

/// How long other servers may take to answer.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(2);

const V1: &str = v1::server_reflection_server::SERVICE_NAME;

const V1ALPHA: &str = v1alpha::server_reflection_server::SERVICE_NAME;

/// The services for both versions, by name. Of the services in `descriptors`, they list those that are `served`.
pub(crate) fn services(
    descriptors: &[&[u8]],
    is_served: impl Fn(&str) -> bool,
    others: Others,
) -> Result<[(String, BoxedService); 2], DecodeError> {
    let own = [tonic_health::pb::FILE_DESCRIPTOR_SET, v1::FILE_DESCRIPTOR_SET, v1alpha::FILE_DESCRIPTOR_SET];
    let mut index = Index::default();
    for set in descriptors.iter().chain(&own) {
        reflection::Files::decode(*set)?.encoded.into_iter().try_for_each(|file| index.add(file))?;
    }
    index.services.retain(|name| is_served(name) || name == V1 || name == V1ALPHA);
    let server =
        crate::accepting_compressed!(ServerReflectionServer::new(Server { index: index.into(), others }));
    // Both versions have the same messages.
    let older = server.clone().map_request(|mut request: http::Request<Body>| {
        *request.uri_mut() = request.uri().path().replace(V1ALPHA, V1).parse().unwrap_or_default();
        request
    });
    Ok([(V1.to_owned(), Arc::new(server)), (V1ALPHA.to_owned(), Arc::new(older))])
}

/// What is in which file. Of two files with the same name, it has the first.
#[derive(Default)]
struct Index {
    /// The encoded descriptor of each file, and its imports.
    files: HashMap<String, (Vec<u8>, Vec<String>)>,
    symbols: HashMap<String, Arc<str>>,
    /// By the type that they extend, and their number.
    extensions: BTreeMap<(String, i32), Arc<str>>,
    services: BTreeSet<String>,
}

impl Index {
    fn add(&mut self, encoded: Vec<u8>) -> Result<(), DecodeError> {
        let described = FileDescriptorProto::decode(&*encoded)?;
        let (file, package) = (&described.name().into(), described.package());
        self.services.extend(described.service.iter().map(|service| full_name(package, service.name())));
        if self.files.contains_key(described.name()) {
            return Ok(());
        }
        for service in &described.service {
            let service_name = self.define(file, package, service.name());
            service.method.iter().for_each(|method| drop(self.define(file, &service_name, method.name())));
        }
        self.add_scope(file, package, &described.message_type, &described.enum_type, &described.extension);
        self.files.insert(file.to_string(), (encoded, described.dependency));
        Ok(())
    }

    fn add_scope(
        &mut self,
        file: &Arc<str>,
        scope: &str,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
        extensions: &[FieldDescriptorProto],
    ) {
        for message in messages {
            let name = self.define(file, scope, message.name());
            let (fields, oneofs) = (message.field.iter(), message.oneof_decl.iter());
            for member in fields.map(|it| it.name()).chain(oneofs.map(|it| it.name())) {
                self.define(file, &name, member);
            }
            self.add_scope(file, &name, &message.nested_type, &message.enum_type, &message.extension);
        }
        for described in enums {
            let name = self.define(file, scope, described.name());
            // protobuf puts values beside their enum. Some clients look inside it.
            for (scope, value) in described.value.iter().flat_map(|value| [(scope, value), (&name, value)]) {
                self.define(file, scope, value.name());
            }
        }
        for extension in extensions {
            self.define(file, scope, extension.name());
            let extended = extension.extendee().trim_start_matches('.').to_owned();
            self.extensions.entry((extended, extension.number())).or_insert_with(|| file.clone());
        }
    }

    /// Adds a symbol, and returns its full name.
    fn define(&mut self, file: &Arc<str>, scope: &str, name: &str) -> String {
        let name = full_name(scope, name);
        self.symbols.entry(name.clone()).or_insert_with(|| file.clone());
        name
    }

    /// Whether an answer of another server is about a file of services, none of which is served here.
    fn hides(&self, answer: &Answer) -> bool {
        is_hidden(answer, |name| self.services.contains(name))
    }

    /// Whether it has other services than gRPC's own.
    fn has_services(&self) -> bool {
        self.services.iter().any(|name| !is_of_grpc(name))
    }

    /// `None` if it does not know. `sent` has the files that the client has got.
    fn answer(&self, question: &Question, sent: &mut BTreeSet<String>) -> Option<Answer> {
        let file = match question {
            Question::FileByFilename(name) => name.as_str(),
            Question::FileContainingSymbol(name) => self.symbols.get(name.trim_start_matches('.'))?,
            Question::FileContainingExtension(wanted) => {
                self.extensions.get(&(wanted.containing_type.clone(), wanted.extension_number))?
            }
            Question::AllExtensionNumbersOfType(name) => {
                let all = self.extensions.range((name.clone(), i32::MIN)..=(name.clone(), i32::MAX));
                let extension_number = Vec::from_iter(all.map(|((_, number), _)| *number));
                let is_known = self.symbols.contains_key(name) || !extension_number.is_empty();
                let numbers = v1::ExtensionNumberResponse { base_type_name: name.clone(), extension_number };
                return is_known.then_some(Answer::AllExtensionNumbersResponse(numbers));
            }
            Question::ListServices(_) => {
                let service = self.services.iter().map(|name| v1::ServiceResponse { name: name.clone() });
                return Some(Answer::ListServicesResponse(v1::ListServiceResponse {
                    service: service.collect(),
                }));
            }
        };
        sent.remove(self.files.get_key_value(file)?.0);
        let (mut due, mut file_descriptor_proto) = (vec![file], Vec::new());
        while let Some(name) = due.pop() {
            if let Some((encoded, imports)) = self.files.get(name).filter(|_| sent.insert(name.to_owned())) {
                file_descriptor_proto.push(encoded.clone());
                due.extend(imports.iter().map(String::as_str));
            }
        }
        Some(Answer::FileDescriptorResponse(v1::FileDescriptorResponse { file_descriptor_proto }))
    }
}

fn is_of_grpc(service: &str) -> bool {
    [V1, V1ALPHA, tonic_health::pb::health_server::SERVICE_NAME].contains(&service)
}

/// Whether an answer is about a file of services, none of which is served.
fn is_hidden(answer: &Answer, is_served: impl Fn(&str) -> bool) -> bool {
    let Answer::FileDescriptorResponse(files) = answer else { return false };
    let first =
        files.file_descriptor_proto.first().and_then(|file| FileDescriptorProto::decode(&**file).ok());
    first.is_some_and(|file| {
        let mut names = file.service.iter().map(|service| full_name(file.package(), service.name()));
        !file.service.is_empty() && !names.any(|name| is_served(&name))
    })
}

fn full_name(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

#[derive(Clone)]
struct Server {
    index: Arc<Index>,
    others: Others,
}

impl Server {
    /// Fails like the `backends` if all of them fail, and no other services are known here.
    async fn answer(
        &self,
        request: &ServerReflectionRequest,
        backends: &[Backend],
        sent: &mut BTreeSet<String>,
    ) -> Result<Answer, Status> {
        let error = |code: Code, text: &str| {
            Answer::ErrorResponse(v1::ErrorResponse {
                error_code: code.into(),
                error_message: text.to_owned(),
            })
        };
        let Some(question) = &request.message_request else {
            return Ok(error(Code::InvalidArgument, "the request has no question"));
        };
        let mut found = Vec::from_iter(self.index.answer(question, sent));
        let is_list = matches!(question, Question::ListServices(_));
        // The types in an `Any`, and extensions, may be in files that no service imports.
        let is_incomplete = found.is_empty() || matches!(question, Question::AllExtensionNumbersOfType(_));
        if is_incomplete {
            let asked = (self.others)().into_iter().map(|other| ask(other, request.clone()).boxed());
            let answers = join_all(asked).await.into_iter().flatten().flatten();
            found.extend(answers.filter(|it| !self.index.hides(it)));
        }
        if is_incomplete || is_list {
            let answers =
                join_all(backends.iter().map(|backend| ask_backend(backend, request.clone()).boxed())).await;
            let is_refused = answers.iter().all(Result::is_err) && !self.index.has_services();
            match answers.first() {
                Some(Err(status)) if is_refused && (is_list || found.is_empty()) => {
                    return Err(status.clone());
                }
                _ => found.extend(answers.into_iter().flatten().flatten()),
            }
        }
        Ok(found.into_iter().reduce(combined).unwrap_or_else(|| error(Code::NotFound, "not found")))
    }
}

/// What another server knows. `None` if it says that it does not.
async fn ask(other: BoxedService, request: ServerReflectionRequest) -> Result<Option<Answer>, Status> {
    let channel = Checked(service_fn(move |request| other.serve(request).map(Ok::<_, Status>)));
    let mut server = reflection::Reflection::new(crate::accepting_compressed!(Grpc::new(channel)));
    let late = |_| Status::unavailable("the reflection of the server behind this one does not answer");
    let response: ServerReflectionResponse =
        timeout(OTHERS_TIMEOUT, server.exchange(request)).await.map_err(late)??;
    Ok(response.message_response.filter(|answer| !matches!(answer, Answer::ErrorResponse(_))))
}

/// What a backend knows, without the services that are not served here.
async fn ask_backend(backend: &Backend, request: ServerReflectionRequest) -> Result<Option<Answer>, Status> {
    let is_served = |name: &str| {
        let is_named = backend.services.is_empty() || backend.services.iter().any(|it| it == name);
        is_named && name != wardkeep_proto::v1::replica_server::SERVICE_NAME
    };
    // Many servers have only the older version. Their UNIMPLEMENTED is no error for the log.
    let mut answer = unlogged(ask(backend.server.clone(), request)).await?;
    if let Some(Answer::ListServicesResponse(list)) = &mut answer {
        list.service.retain(|service| is_served(&service.name));
    }
    Ok(answer.filter(|answer| !is_hidden(answer, is_served)))
}

/// Lists of services and the numbers of extensions add up. Of other answers, the first counts.
fn combined(mut first: Answer, next: Answer) -> Answer {
    match (&mut first, next) {
        (Answer::AllExtensionNumbersResponse(all), Answer::AllExtensionNumbersResponse(more)) => {
            all.extension_number.extend(more.extension_number);
            all.extension_number.sort_unstable();
            all.extension_number.dedup();
        }
        (Answer::ListServicesResponse(all), Answer::ListServicesResponse(more)) => {
            all.service.extend(more.service);
            all.service.sort_by(|one, other| one.name.cmp(&other.name));
            all.service.dedup();
        }
        _ => {}
    }
    first
}

#[tonic::async_trait]
impl ServerReflection for Server {
    type ServerReflectionInfoStream = BoxStream<'static, Result<ServerReflectionResponse, Status>>;

    async fn server_reflection_info(
        &self,
        mut requests: Request<Streaming<ServerReflectionRequest>>,
    ) -> Result<Response<Self::ServerReflectionInfoStream>, Status> {
        let Backends(backends) = requests.extensions_mut().remove().unwrap_or_default();
        let first = (self.clone(), backends, requests.into_inner(), BTreeSet::new());
        let answers = stream::try_unfold(first, |(server, backends, mut requests, mut sent)| async move {
            let Some(request) = requests.message().await? else { return Ok(None) };
            let response = ServerReflectionResponse {
                message_response: Some(server.answer(&request, &backends, &mut sent).await?),
                valid_host: request.host.clone(),
                original_request: Some(request),
            };
            Ok(Some((response, (server, backends, requests, sent))))
        });
        Ok(Response::new(answers.boxed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_a_service_that_is_not_served_is_not_passed_on() {
        let index = Index { services: ["a.Served".to_owned()].into(), ..Default::default() };
        let is_hidden = |services: &[&str]| {
            let service = |name: &&str| prost_types::ServiceDescriptorProto {
                name: Some((*name).into()),
                ..Default::default()
            };
            let service = services.iter().map(service).collect();
            let file = FileDescriptorProto { package: Some("a".into()), service, ..Default::default() };
            let files = v1::FileDescriptorResponse { file_descriptor_proto: vec![file.encode_to_vec()] };
            index.hides(&Answer::FileDescriptorResponse(files))
        };
        assert_eq!([&[][..], &["Served", "Other"], &["Other"]].map(is_hidden), [false, false, true]);
    }
}
