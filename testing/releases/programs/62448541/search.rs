//! The service that the programs host and call.

use tonic::{Request, Response, Status};
use wardkeep_node::{Node, NodeBuilder, Output, Program, Ward, WardContext};
use wardkeep_proto::Error;

use self::my_api::{
    Found, Query,
    search_server::{self, SearchServer},
};
use super::errors::Shelf;

pub mod my_api {
    tonic::include_proto!("62448541/my.api");

    pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("62448541/api");
}

pub struct Search;

#[tonic::async_trait]
impl search_server::Search for Search {
    async fn find(&self, request: Request<Query>) -> Result<Response<Found>, Status> {
        let context = WardContext::of(&request).unwrap();
        let text = request.into_inner().text;
        match text.as_str() {
            "full" => Err(Error::from(Shelf::Full(7)).into()),
            "echo" => {
                let output: Output = context.run(&Program::new("echo").arg("from a program")).await?;
                assert!(output.status.success());
                Ok(Response::new(Found { text: String::from_utf8(output.stdout).unwrap() }))
            }
            _ => Ok(Response::new(Found { text: context.blocking(move |_| text.to_uppercase()).await? })),
        }
    }

    async fn count(&self, request: Request<Query>) -> Result<Response<Found>, Status> {
        Ok(Response::new(Found { text: request.into_inner().text.len().to_string() }))
    }
}

pub fn node(name: &str) -> NodeBuilder {
    Node::builder(name)
        .descriptors(my_api::FILE_DESCRIPTOR_SET)
        .ward(Ward::service("search", |_| SearchServer::new(Search)))
}

pub fn query(text: &str) -> Query {
    Query { text: text.to_owned() }
}
