//! The service that the programs host and call.

use tonic::{Request, Response, Status};
use wardkeep_node::{Node, NodeBuilder, Program, ProgramOutput, ServiceWard, Ward, WardContext};

use self::pb::{
    Text,
    shop_server::{self, ShopServer},
};
use super::errors::ShelfFull;

pub mod pb {
    tonic::include_proto!("da87370/acme");

    pub const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("da87370/shop");
}

pub struct Shop;

#[tonic::async_trait]
impl shop_server::Shop for Shop {
    async fn find(&self, request: Request<Text>) -> Result<Response<Text>, Status> {
        let context = WardContext::of(&request).unwrap();
        context.preempt_point().map_err(wardkeep_proto::Error::from)?;
        let asked = request.into_inner().text;
        let text = match asked.as_str() {
            "full" => Err(ShelfFull(7))?,
            "panic" => panic!("as asked"),
            "place" => format!("{}/{}/{}", context.node(), context.ward(), context.incarnation()),
            "deadline" => context.remaining().is_some().to_string(),
            "caller" => context.caller().map(ToString::to_string).unwrap_or_default(),
            "echo" => {
                let output: ProgramOutput = context.run(&Program::new("echo").arg("from a program")).await?;
                String::from_utf8(output.stdout).unwrap()
            }
            _ => context.blocking(move |_| asked.to_uppercase()).await?,
        };
        Ok(Response::new(Text { text }))
    }

    async fn order(&self, request: Request<Text>) -> Result<Response<Text>, Status> {
        Ok(Response::new(text(&format!("ordered {}", request.into_inner().text))))
    }
}

pub fn ward() -> ServiceWard {
    Ward::service("shop", |_| ShopServer::new(Shop)).descriptors(pb::DESCRIPTORS)
}

pub fn node(name: &str) -> NodeBuilder {
    Node::builder(name).ward(ward())
}

pub fn text(text: &str) -> Text {
    Text { text: text.to_owned() }
}
