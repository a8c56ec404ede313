//! Messages whose types are known only at run time: their descriptors, and their form in JSON.

pub mod codec;
pub mod dynamic;
mod editions;
pub mod json;
pub mod mapping;
pub mod sources;

use std::panic::{self, AssertUnwindSafe, catch_unwind};

use prost_reflect::{DescriptorPool, MethodDescriptor};
use prost_types::FileDescriptorProto;
use tonic::Status;
use wardkeep_proto::reflection::Files;

/// The files that a server has sent, and the well-known ones that they import.
///
/// # Errors
/// Fails if they are no descriptors.
pub fn decoded(sent: &Files) -> Result<Vec<FileDescriptorProto>, Status> {
    let files: Result<Vec<_>, _> = sent.encoded.iter().map(|bytes| editions::decode(bytes)).collect();
    let mut files =
        files.map_err(|e| Status::internal(format!("it sent descriptors that cannot be decoded: {e}")))?;
    // Many servers do not serve the well-known types, but we have those.
    let is_missing = |files: &[FileDescriptorProto], name: &str| {
        files.iter().all(|file| file.name() != name)
            && files.iter().flat_map(|file| &file.dependency).any(|import| import == name)
    };
    let well_known = DescriptorPool::global();
    while let Some(file) = well_known.files().find(|file| is_missing(&files, file.name())) {
        files.push(file.file_descriptor_proto().clone());
    }
    Ok(files)
}

/// A copy of the pool with more files.
///
/// # Errors
/// One line that says what is wrong with the files.
pub fn grown(known: &DescriptorPool, files: Vec<FileDescriptorProto>) -> Result<DescriptorPool, String> {
    let mut pool = known.clone();
    // prost-reflect panics on some invalid descriptors. Catch that, and keep its message off stderr.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let added = catch_unwind(AssertUnwindSafe(|| pool.add_file_descriptor_protos(files)));
    panic::set_hook(hook);
    match added {
        Ok(Ok(())) => Ok(pool),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("prost-reflect cannot read them".to_owned()),
    }
}

pub fn is_idempotent(method: &MethodDescriptor) -> bool {
    use prost_types::method_options::IdempotencyLevel;
    let options = method.method_descriptor_proto().options.as_ref();
    options.is_some_and(|o| o.idempotency_level() != IdempotencyLevel::IdempotencyUnknown)
}
