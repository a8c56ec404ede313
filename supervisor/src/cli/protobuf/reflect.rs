//! Asks a server for the types of its services, through gRPC server reflection.

use prost_reflect::{DescriptorPool, ServiceDescriptor};
use prost_types::FileDescriptorProto;
use tokio::time::timeout;
use tonic::{Code, Status, client::Grpc};
use wardkeep_config::protobuf::{self, grown};
use wardkeep_console::operator::{
    exit::Failure,
    resolve,
    session::{CheckedChannel, Session},
};
use wardkeep_proto::reflection;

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

    /// The descriptor of a service, with all types that it uses.
    ///
    /// # Errors
    /// Fails if the server does not offer the service (4), or does not answer.
    pub(crate) async fn service(&mut self, name: &str) -> Result<ServiceDescriptor, Failure> {
        let files = match self.defining(name).await {
            Err(status) if status.code() == Code::NotFound => {
                let offered = in_time(self.session, self.server.services()).await;
                let offered = offered.map_err(|status| self.failure(&status))?;
                return Err(resolve::not_found("service", name, offered));
            }
            answered => answered.map_err(|status| self.failure(&status))?,
        };
        let pool = grown(&DescriptorPool::new(), files);
        let pool = pool.map_err(|e| {
            self.failure(&Status::internal(format!("the descriptors it sent for {name} are not valid: {e}")))
        })?;
        let unexpected = || self.failure(&Status::internal("unexpected reply from server reflection"));
        pool.get_service_by_name(name).ok_or_else(unexpected)
    }

    /// The file that defines a symbol, with all its imports.
    ///
    /// # Errors
    /// Fails if the server does not know the symbol, or does not answer.
    pub(crate) async fn defining(&mut self, name: &str) -> Result<Vec<FileDescriptorProto>, Status> {
        protobuf::decoded(&in_time(self.session, self.server.defining(&[name.to_owned()])).await?)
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

async fn in_time<T>(session: &Session, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded("no answer from server reflection");
    timeout(session.timeout, call).await.map_err(late)?
}
