use std::time::Duration;

use tonic::{Request, Response, Status};
use wardkeep_node::{Node, NodeBuilder, Ward};

use self::pb::{
    GreetReply, GreetRequest,
    greeter_server::{Greeter, GreeterServer},
};

pub mod pb {
    tonic::include_proto!("greeter.v1");

    pub const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("greeter");
}

struct Polite;

#[tonic::async_trait]
impl Greeter for Polite {
    async fn greet(&self, request: Request<GreetRequest>) -> Result<Response<GreetReply>, Status> {
        let name = request.into_inner().name;
        if name.is_empty() {
            return Err(Status::invalid_argument("name must not be empty"));
        }
        Ok(Response::new(GreetReply { text: format!("Hello, {name}!") }))
    }
}

pub fn node(name: &str) -> NodeBuilder {
    let greeter = Ward::service("greeter", |_| GreeterServer::new(Polite));
    Node::builder(name).descriptors(pb::DESCRIPTORS).ward(greeter.stall_timeout(Duration::from_secs(2)))
}
