//! Generates code from the .proto files, without `protoc`. The descriptors are written to a file of their
//! own: nodes need them for gRPC reflection, and clients to see which methods are idempotent.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    let files =
        ["copies", "sat", "search", "trouble"].map(|name| format!("wardkeep/examples/v1/{name}.proto"));
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(&files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("wardkeep.examples.v1.bin"), descriptors.encode_to_vec())?;
    tonic_prost_build::configure().build_transport(false).compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed=polyglot/primes.proto");
    let primes = protox::compile(["primes.proto"], ["polyglot"])?;
    fs::write(out.join("polyglot.bin"), primes.encode_to_vec())?;
    tonic_prost_build::configure().build_client(false).compile_fds(primes)?;
    println!("cargo:rerun-if-changed=existing-service/orders.proto");
    let orders = protox::compile(["orders.proto"], ["existing-service"])?;
    fs::write(out.join("orders.bin"), orders.encode_to_vec())?;
    tonic_prost_build::configure().build_transport(false).compile_fds(orders)?;
    // Only the tests use this one.
    let official = protox::compile(["official.proto"], ["proto"])?;
    tonic_prost_build::configure().build_transport(false).compile_fds(official)?;
    Ok(())
}
