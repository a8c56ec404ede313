//! What `call` and `job add` share: finds a method by its name, and the nodes that offer it.

use prost_reflect::{MethodDescriptor, ServiceDescriptor};
use tokio::time::{Duration, Instant, sleep};
use tonic::{Response, Status};
use wardkeep_client::Member;
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    resolve,
    session::Session,
};
use wardkeep_proto::{
    patterns::{ANY_SERVICE, is_declared_in},
    v1::{self, WatchDirectoryRequest, directory_client::DirectoryClient},
};

use crate::cli::protobuf::{reflect::Reflection, types::Types};

/// The service to call, and the nodes that offer it.
pub(crate) struct Target {
    pub(crate) members: Vec<Member>,
    pub(crate) service: ServiceDescriptor,
    /// Address of the server that sent the descriptors.
    pub(crate) described_by: String,
    /// The wards declare that the method that was asked for may be repeated.
    pub(crate) is_declared: bool,
}

/// Most programs are ready by then.
const STARTS_WITHIN: Duration = Duration::from_secs(5);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn split(name: &str) -> Result<(&str, &str), Failure> {
    let name = name.trim_start_matches('/');
    match name.rsplit_once('/') {
        Some((service, method)) if !service.is_empty() && !method.is_empty() => Ok((service, method)),
        _ => Err(Failure::usage(format!("{name:?} is not a method: use SERVICE/METHOD"))),
    }
}

/// The path of its calls: `/SERVICE/METHOD`.
pub(crate) fn path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

pub(crate) fn find(service: &ServiceDescriptor, wanted: &str) -> Result<MethodDescriptor, Failure> {
    let methods = || service.methods();
    methods().find(|m| m.name() == wanted).ok_or_else(|| {
        let names = methods().map(|m| m.name().to_owned());
        resolve::not_found(&format!("method of {}", service.full_name()), wanted, names)
    })
}

/// The types of `SERVICE/METHOD`, as a ready node describes them.
pub(crate) async fn types_of<'a>(session: &'a Session, name: &str) -> Result<Types<'a>, Failure> {
    let (service, method) = split(name)?;
    let target = in_directory(session, service, method).await?;
    Ok(Types::of(&find(&target.service, method)?, session, target.described_by))
}

pub(crate) async fn at_address(session: &Session, address: &str, wanted: &str) -> Result<Target, Failure> {
    let service = Reflection::open(session, address).await?.service(wanted).await?;
    let members = vec![Member::new(address, address)];
    Ok(Target { members, service, described_by: address.to_owned(), is_declared: false })
}

pub(crate) async fn in_directory(session: &Session, wanted: &str, method: &str) -> Result<Target, Failure> {
    let view = directory_with(session, wanted).await?;
    let has_it = |o: &v1::Offer| o.service == wanted && !o.missing_methods.iter().any(|it| it == method);
    let offering: Vec<&v1::Member> = view.members.iter().filter(|m| m.offers.iter().any(has_it)).collect();
    if offering.is_empty() {
        let offers = view.members.iter().flat_map(|m| &m.offers);
        if let Some(any) = offers.clone().find(|offer| offer.service == ANY_SERVICE) {
            return Err(Failure::not_found(format!(
                "the types of {wanted} are not known: ward {} has no reflection; start it with `wardkeep up --proto FILE`, or with `proto` in its `serve`",
                any.ward
            )));
        }
        return Err(resolve::not_found("service", wanted, offers.map(|o| &o.service)));
    }
    let is_ready = |m: &&&v1::Member| m.ready && m.offers.iter().any(|o| o.service == wanted && o.ready);
    let info = |m: &&v1::Member| m.node.clone().unwrap_or_default();
    let ready: Vec<v1::NodeInfo> = offering.iter().filter(is_ready).map(info).collect();
    if ready.is_empty() {
        let names = offering.iter().map(|m| info(m).name);
        let message =
            format!("none of the nodes that offer {wanted}/{method} is ready: {}", resolve::list(names));
        return Err(Failure::new(Exit::Unreachable, message));
    }
    session
        .node_names
        .get_or_init(|| ready.iter().map(|node| (node.uri.clone(), node.name.clone())).collect());
    // All these nodes describe the method in the same way, so the first one that answers is enough.
    let mut last = Failure::new(Exit::Unreachable, format!("no node could describe {wanted}"));
    for node in &ready {
        match session.through_upgrade(|| at_address(session, &node.uri, wanted)).await {
            Ok(target) => {
                let members = ready.iter().cloned().map(Member::from).collect();
                let is_declared = is_declared_in(&view, &format!("{wanted}/{method}"));
                return Ok(Target { members, is_declared, ..target });
            }
            Err(failure) => last = failure,
        }
    }
    if last.exit == Exit::Unreachable {
        last.message.push_str(
            "; this is the address that the node advertises: run the command where it can be reached",
        );
    }
    Err(last)
}

/// A program says what it offers only when it is ready. So this waits a moment if the service is not, and a program is starting.
async fn directory_with(session: &Session, wanted: &str) -> Result<v1::DirectoryView, Failure> {
    let read = || session.through_upgrade(|| directory(session));
    let is_starting = |ward: &v1::Ward| ward.state() == v1::WardState::Starting;
    let deadline = Instant::now() + STARTS_WITHIN.min(session.timeout);
    loop {
        let view = read().await?;
        if view.members.iter().flat_map(|it| &it.offers).any(|it| it.service == wanted && it.ready) {
            return Ok(view);
        }
        let may_come = session.fleet().await.is_ok_and(|(_, fleet)| fleet.wards.iter().any(is_starting));
        sleep(LOOK_INTERVAL).await;
        if !may_come || Instant::now() >= deadline {
            return read().await;
        }
    }
}

async fn directory(session: &Session) -> Result<v1::DirectoryView, Failure> {
    let mut client = DirectoryClient::new(session.channel(&session.supervisor).await?);
    let request = session.request(WatchDirectoryRequest { service: String::new() });
    let first = async {
        let view = client.watch(request).await?.into_inner().message().await?;
        view.map(Response::new)
            .ok_or_else(|| Status::unavailable("the directory closed the stream without an answer"))
    };
    session.ask(first).await
}
