//! A gRPC server such as other people write: its descriptors use a protobuf edition, it compresses, and its
//! replies contain an `Any` whose type is in a file that its own file does not import.

use std::{
    convert::Infallible,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use prost::Message as _;
use prost_types::{
    Any, DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    MethodDescriptorProto, ServiceDescriptorProto,
    field_descriptor_proto::{Label, Type},
};
use tonic::{Request, Response, Status, body::Body, codec::CompressionEncoding::Gzip, transport::Server};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::{Reflecting, serve};

/// The request and reply of all methods.
#[derive(Clone, PartialEq, prost::Message)]
struct Wish {
    #[prost(int32, tag = "1")]
    seconds: i32,
    #[prost(message, optional, tag = "2")]
    result: Option<Any>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Inner {
    #[prost(string, tag = "1")]
    text: String,
}

fn field(name: &str, number: i32, kind: Type, of: &str) -> FieldDescriptorProto {
    FieldDescriptorProto {
        name: Some(name.into()),
        json_name: Some(name.into()),
        number: Some(number),
        label: Some(Label::Optional.into()),
        r#type: Some(kind.into()),
        type_name: Some(of.to_owned()).filter(|of| !of.is_empty()),
        ..Default::default()
    }
}

fn file(name: &str, syntax: &str, message: &str, fields: Vec<FieldDescriptorProto>) -> FileDescriptorProto {
    FileDescriptorProto {
        name: Some(format!("{name}.proto")),
        package: Some(name.into()),
        syntax: Some(syntax.into()),
        message_type: vec![DescriptorProto {
            name: Some(message.into()),
            field: fields,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn files(syntax: &str) -> FileDescriptorSet {
    let method = |name: &str| MethodDescriptorProto {
        name: Some(name.into()),
        input_type: Some(".lab.Wish".into()),
        output_type: Some(".lab.Wish".into()),
        ..Default::default()
    };
    let fields =
        vec![field("seconds", 1, Type::Int32, ""), field("result", 2, Type::Message, ".google.protobuf.Any")];
    let lab = FileDescriptorProto {
        dependency: vec!["google/protobuf/any.proto".into()],
        service: vec![ServiceDescriptorProto {
            name: Some("Lab".into()),
            method: ["Say", "Get", "Odd", "Fail", "Miss", "Break"].map(method).into(),
            ..Default::default()
        }],
        ..file("lab", syntax, "Wish", fields)
    };
    let inner = file("inner", "proto3", "Inner", vec![field("text", 1, Type::String, "")]);
    FileDescriptorSet { file: vec![lab, inner] }
}

fn answer(method: &str, operator_request: Wish) -> Result<Wish, Status> {
    let holding = |kind: &str| Any {
        type_url: format!("type.googleapis.com/{kind}"),
        value: Inner { text: "hello".into() }.encode_to_vec(),
    };
    match method {
        "Say" => Ok(operator_request),
        "Get" => Ok(Wish { result: Some(holding("inner.Inner")), ..operator_request }),
        "Odd" => Ok(Wish { result: Some(holding("never.Heard")), ..operator_request }),
        "Miss" => Err(Status::not_found("no such wish")),
        "Break" => Err(Status::internal("it broke")),
        _ => Err(Status::with_error_details(
            tonic::Code::InvalidArgument,
            "the request is wrong",
            ErrorDetails::with_bad_request_violation("age", "must be positive"),
        )),
    }
}

#[derive(Clone)]
struct Lab;

impl tonic::server::NamedService for Lab {
    const NAME: &'static str = "lab.Lab";
}

impl tower::Service<http::Request<Body>> for Lab {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = request.uri().path().trim_start_matches("/lab.Lab/").to_owned();
        Box::pin(async move {
            let codec = tonic_prost::ProstCodec::<Wish, Wish>::default();
            let mut grpc = tonic::server::Grpc::new(codec).accept_compressed(Gzip).send_compressed(Gzip);
            let accepted = request.headers().get("grpc-accept-encoding").cloned();
            let handler = tower::service_fn(move |request: Request<Wish>| {
                let answer = match &accepted {
                    Some(accepted) if accepted.to_str().unwrap().contains("gzip") => {
                        answer(&method, request.into_inner())
                    }
                    _ => Err(Status::internal("its caller does not accept gzip")),
                };
                std::future::ready(answer.map(Response::new))
            });
            Ok(grpc.unary(handler, request).await)
        })
    }
}

/// Starts the server. `syntax` is the syntax that its descriptors claim.
pub async fn start(syntax: &str) -> Reflecting {
    let reflection = tonic_reflection::server::Builder::configure()
        .register_file_descriptor_set(files(syntax))
        .build_v1()
        .unwrap();
    let server = Server::builder().add_service(Lab).add_service(reflection);
    let (address, tasks) = serve(server).await;
    Reflecting { address, _tasks: tasks }
}
