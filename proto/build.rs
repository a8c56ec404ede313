//! Compiles the .proto files without `protoc`, and writes their descriptors for reflection.

use std::{env, error::Error, fs, path::PathBuf};

use prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    let files = [
        "error",
        "fleet",
        "stewardship",
        "directory",
        "operator",
        "replica",
        "jobs",
        "certificates",
        "deploys",
        "releases",
        "requests",
    ]
    .map(|name| format!("wardkeep/v1/{name}.proto"));
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(&files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("wardkeep.v1.bin"), descriptors.encode_to_vec())?;
    // Few commands, events and errors have these large parts.
    let boxed = tonic_prost_build::configure()
        .boxed(".wardkeep.v1.Command.kind.trial")
        .boxed(".wardkeep.v1.Command.kind.releases")
        .boxed(".wardkeep.v1.Copies.releases")
        .boxed(".wardkeep.v1.Error.failed_call")
        .boxed(".wardkeep.v1.NodeInfo.upgrades")
        .boxed(".wardkeep.v1.Ward.crashes")
        .boxed(".wardkeep.v1.Ward.last_exit_error")
        .boxed(".wardkeep.v1.WardChange.crashes")
        .boxed(".wardkeep.v1.Event.releases")
        .boxed(".wardkeep.v1.Event.deploy");
    boxed.build_transport(false).compile_fds(descriptors)?;
    Ok(())
}
