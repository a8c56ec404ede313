//! Asks a server for the types of its services, through gRPC server reflection.

use std::panic::{self, AssertUnwindSafe, catch_unwind};

use prost_reflect::{DescriptorPool, ServiceDescriptor};
use prost_types::FileDescriptorProto;
use tokio::time::{error::Elapsed, timeout};
use tonic::{Code, Status, client::Grpc};
use wardkeep_proto::reflection;

use crate::{
    cli::protobuf::editions,
    operator::{
        exit::Failure,
        resolve,
        session::{CheckedChannel, Session},
    },
};

/// A connection to the reflection service of a server.
pub(crate) struct Reflection<'a> {
    session: &'a Session,
    address: &'a str,
    server: reflection::Reflection<CheckedChannel>,
}

impl<'a> Reflection<'a> {
    /// Connects to the server.
    ///
    /// # Errors
    /// Fails if nothing answers at the address.
    pub(crate) async fn open(session: &'a Session, address: &'a str) -> Result<Self, Failure> {
        let grpc = wardkeep_server::accepting_compressed!(Grpc::new(session.channel(address).await?));
        Ok(Self { session, address, server: reflection::Reflection::new(grpc) })
    }

    /// Full names of the services that the server offers.
    ///
    /// # Errors
    /// Fails if the server does not answer.
    pub(crate) async fn services(&mut self) -> Result<Vec<String>, Failure> {
        let listed = timeout(self.session.timeout, self.server.services()).await;
        listed.unwrap_or_else(late).map_err(|status| self.failure(&status))
    }

    /// The descriptor of a service, with all types that it uses.
    ///
    /// # Errors
    /// Fails if the server does not offer the service (4), or does not answer.
    pub(crate) async fn service(&mut self, name: &str) -> Result<ServiceDescriptor, Failure> {
        let files = match self.defining(name).await {
            Err(status) if status.code() == Code::NotFound => {
                let offered = self.services().await?;
                return Err(resolve::not_found("service", name, offered));
            }
            answered => answered.map_err(|status| self.failure(&status))?,
        };
        let pool = grown(&DescriptorPool::new(), files);
        let pool = pool.map_err(|e| {
            self.failure(&Status::internal(format!("the descriptors it sent for {name} are not valid: {e}")))
        })?;
        pool.get_service_by_name(name).ok_or_else(|| self.failure(&unexpected_reply()))
    }

    /// The file that defines a symbol, with all its imports.
    ///
    /// # Errors
    /// Fails if the server does not know the symbol, or does not answer.
    pub(crate) async fn defining(&mut self, name: &str) -> Result<Vec<FileDescriptorProto>, Status> {
        let sent = timeout(self.session.timeout, self.server.defining(&[name.to_owned()]))
            .await
            .unwrap_or_else(late)?;
        let files: Result<Vec<_>, _> = sent.encoded.iter().map(|bytes| editions::decode(bytes)).collect();
        let mut files = files
            .map_err(|e| Status::internal(format!("it sent descriptors that cannot be decoded: {e}")))?;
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

    fn failure(&self, status: &Status) -> Failure {
        let mut failure = Failure::from_status(self.address, status);
        if status.code() == Code::Unimplemented {
            failure.message = format!("{} does not offer server reflection", self.address);
            failure.what = None;
        }
        failure
    }
}

/// A copy of the pool with more files.
///
/// # Errors
/// One line that says what is wrong with the files.
pub(crate) fn grown(
    known: &DescriptorPool,
    files: Vec<FileDescriptorProto>,
) -> Result<DescriptorPool, String> {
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

fn unexpected_reply() -> Status {
    Status::internal("unexpected reply from server reflection")
}

fn late<T>(_: Elapsed) -> Result<T, Status> {
    Err(Status::deadline_exceeded("no answer from server reflection"))
}
