//! Asks a process whether it is ready, and which services it has.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::FutureExt as _;
use http::{Request, Response};
use tonic::{Code, Status, body::Body, client::Grpc};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use tower::{service_fn, util::BoxCloneSyncService};
use wardkeep_proto::{checked::Checked, descriptors::Methods, reflection::Reflection};
use wardkeep_server::accepting_compressed;

use super::upstream::{Fault, Upstream};
use crate::process::{Serve, is_service_name};

/// Most services of a ward. A supervisor accepts no more.
const MAX_SERVICES: usize = 128;

/// Services that are about one process, and not about the ward.
const NOT_OFFERED: [&str; 4] = ["grpc.health.", "grpc.reflection.", "grpc.channelz.", "wardkeep.v1.Replica"];

const NO_REFLECTION: &str =
    "has no gRPC reflection; enable it, or set `descriptors` or `services` in `serve`";

/// The services of a program.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Offer {
    /// Their full names, sorted.
    pub(crate) services: Vec<String>,
    /// Encoded `FileDescriptorSet`s. Some services may be in none.
    pub(crate) descriptors: Vec<Arc<[u8]>>,
    pub(crate) methods: Methods,
}

impl Offer {
    /// What several processes offer together. They differ while a new version replaces the old one.
    pub(super) fn of_all(newest_first: impl Iterator<Item = Arc<Self>>) -> Self {
        let (mut all, mut services) = (Self::default(), BTreeSet::new());
        for one in newest_first {
            services.extend(one.services.iter().cloned());
            all.methods.merge(&one.methods);
            all.descriptors.extend(one.descriptors.iter().cloned());
        }
        all.descriptors.dedup();
        Self { services: services.into_iter().take(MAX_SERVICES).collect(), ..all }
    }
}

/// Checks the health of a process, and returns its services. `known` is the result of the last time.
pub(super) async fn ask(
    upstream: &Upstream,
    serve: &Serve,
    known: Option<Arc<Offer>>,
) -> Result<Arc<Offer>, Fault> {
    let connection = upstream.connection().await?;
    let send = move |request: Request<Body>| {
        let reply = connection.clone().send(request);
        reply.map(|reply| {
            reply
                .map(|reply| reply.map(Body::new))
                .map_err(|fault| Status::unavailable(format!("it {fault}")))
        })
    };
    let channel = Checked(BoxCloneSyncService::<_, Response<Body>, Status>::new(service_fn(send)));
    let (health, grpc) = (
        accepting_compressed!(HealthClient::new(channel.clone())),
        accepting_compressed!(Grpc::new(channel)),
    );
    match { health }.check(HealthCheckRequest::default()).await.map(|answer| answer.get_ref().status()) {
        Ok(ServingStatus::Serving) => {}
        Ok(other) => {
            return Err(Fault::NotReady(format!("says {} when its health is checked", other.as_str_name())));
        }
        Err(status) if is_absent(&status) => {}
        Err(status) => return Err(failed("health check", &status)),
    }
    if let Some(file) = &serve.descriptors {
        if let Some(known) = known {
            return Ok(known);
        }
        let unusable = |why| Fault::Undescribed(format!("cannot be described by {}: {why}", file.display()));
        let encoded = tokio::fs::read(file).await.map_err(|error| unusable(error.to_string()))?;
        let hint = "make the file with `protoc --include_imports --descriptor_set_out`";
        let methods = Methods::read([&*encoded]).map_err(|_| unusable(hint.to_owned()))?;
        let services = chosen(methods.services(), serve)?;
        return Ok(Arc::new(Offer { services, descriptors: vec![encoded.into()], methods }));
    }
    let mut reflection = Reflection::new(grpc);
    let listed = match reflection.services().await {
        Ok(listed) => listed,
        Err(status) if !is_absent(&status) => return Err(failed("reflection", &status)),
        Err(_) if serve.services.is_empty() => return Err(Fault::Undescribed(NO_REFLECTION.to_owned())),
        Err(_) => serve.services.clone(),
    };
    let services = chosen(listed.into_iter().collect(), serve)?;
    if let Some(known) = known.filter(|known| known.services == services) {
        return Ok(known);
    }
    let mut offer = Offer { services, ..Offer::default() };
    for service in &offer.services {
        // Its file may have come with another service.
        if offer.methods.of(service).next().is_some() {
            continue;
        }
        match reflection.defining(std::slice::from_ref(service)).await {
            Ok(files) => {
                let encoded = files.into_descriptor_set();
                offer.methods.add(&encoded).map_err(|error| Fault::BadReply(error.to_string()))?;
                offer.descriptors.push(encoded.into());
            }
            Err(status) if is_absent(&status) && serve.dedupe.is_some() => {
                return Err(Fault::Undescribed(format!(
                    "does not describe {service}; `dedupe` needs reflection or `descriptors`"
                )));
            }
            // Calls to it work all the same, but none is repeated.
            Err(status) if is_absent(&status) => {}
            Err(status) => return Err(failed("reflection", &status)),
        }
    }
    Ok(Arc::new(offer))
}

/// Whether a server works, but has no answer for us. Many ask all callers for a token.
fn is_absent(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unimplemented | Code::NotFound | Code::Unauthenticated | Code::PermissionDenied
    )
}

fn failed(what: &str, status: &Status) -> Fault {
    match status.code() {
        // It is only busy.
        Code::ResourceExhausted => Fault::Silent,
        code => Fault::NotReady(format!("fails its {what} with {code:?}: {:.200}", status.message())),
    }
}

/// The services to offer, of all that a process has.
fn chosen(mut all: BTreeSet<String>, serve: &Serve) -> Result<Vec<String>, Fault> {
    all.retain(|name| is_service_name(name) && !NOT_OFFERED.iter().any(|prefix| name.starts_with(prefix)));
    let mut all = Vec::from_iter(all);
    if let Some(missing) = serve.services.iter().find(|name| !all.contains(name)) {
        return Err(Fault::Undescribed(format!("has no service {missing}, only [{:.200}]", all.join(", "))));
    }
    all.retain(|name| serve.services.is_empty() || serve.services.contains(name));
    match all.len() {
        0 => Err(Fault::Undescribed(
            "lists no service of its own; add its services to its reflection".to_owned(),
        )),
        1..=MAX_SERVICES => Ok(all),
        many => Err(Fault::Undescribed(format!("has {many} services; list up to {MAX_SERVICES} in `serve`"))),
    }
}
