//! The service in Rust. It is its own node: `primes SUPERVISOR_URL`.

use tonic::{Request, Response, Status};
use wardkeep_node::{Node, Ward, shutdown_signal};

#[allow(unreachable_pub, clippy::all)]
// The generated code looks here for the type of `UInt32Value`.
mod polyglot {
    use std::primitive::u32;

    tonic::include_proto!("polyglot");
}

use polyglot::primes_server::{Primes, PrimesServer};

struct Counter;

#[tonic::async_trait]
impl Primes for Counter {
    async fn count(&self, below: Request<u32>) -> Result<Response<u32>, Status> {
        let is_prime = |n: &u32| (2..=n.isqrt()).all(|d| !n.is_multiple_of(d));
        Ok(Response::new((2..below.into_inner()).filter(is_prime).count() as u32))
    }
}

#[tokio::main]
async fn main() -> Result<(), wardkeep_proto::Error> {
    let node = Node::builder("rust")
        .supervisor(std::env::args().nth(1).unwrap_or_else(|| "http://127.0.0.1:7400".to_owned()))
        .descriptors(tonic::include_file_descriptor_set!("polyglot"))
        .ward(Ward::service("primes", |_| PrimesServer::new(Counter)));
    node.bind("127.0.0.1:0").await?.run_until(shutdown_signal()).await
}
