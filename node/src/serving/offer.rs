//! Asks a process whether it is ready, and which services it has.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use futures_util::TryFutureExt as _;
use http::{Request, Response};
use tonic::{Code, Status, body::Body, client::Grpc};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use tower::{service_fn, util::BoxCloneSyncService};
use wardkeep_process::{Describe, Program, Serve, handover::OfferState, is_service_name};
use wardkeep_proto::{
    checked::Checked, descriptors::Methods, patterns::ANY_SERVICE, protocol, reflection::Reflection,
};
use wardkeep_server::accepting_compressed;
use wardkeep_transport::upstream::Unwell;

use super::upstream::{self, Address, Fault, Upstream};
use crate::ward::Route;

/// Most services of a ward. A supervisor accepts no more.
const MAX_SERVICES: usize = 128;

/// Services that are about one process, and not about the ward.
const NOT_OFFERED: [&str; 4] = ["grpc.health.", "grpc.reflection.", "grpc.channelz.", "wardkeep.v1.Replica"];

const NO_REFLECTION: &str =
    "has no gRPC reflection; enable it, or set `proto`, `descriptors` or `services` in `serve`";

const NO_LABEL: &str =
    "has no gRPC reflection; name its services in a label, as in wardkeep.services: \"shop.Cart\"";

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
    /// That of an HTTP ward, which is known before it starts.
    pub(crate) fn of_http(ward: &str) -> Self {
        Self { services: vec![protocol::http::service(ward)], ..Self::default() }
    }

    pub(crate) fn hand_over(&self) -> OfferState {
        let descriptors = self.descriptors.iter().map(|set| set.to_vec()).collect();
        OfferState { services: self.services.clone(), descriptors }
    }

    pub(crate) fn take_over(state: OfferState) -> Self {
        Self {
            methods: Methods::read(state.descriptors.iter().map(Vec::as_slice)).unwrap_or_default(),
            services: state.services,
            descriptors: state.descriptors.into_iter().map(Arc::from).collect(),
        }
    }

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

/// What the settings of a process say about its services, with the paths of its release.
pub(super) struct Settings {
    serve: Serve,
    describe: Option<Arc<dyn Describe>>,
    dir: PathBuf,
}

impl Settings {
    pub(super) fn of(program: &Program) -> Self {
        let (serve, dir) =
            (program.serve.clone().unwrap_or_default(), program.dir.clone().unwrap_or_default());
        Self { serve, describe: program.describe.clone(), dir }
    }

    /// The services in its files. `None` if it has none.
    async fn read(&self) -> Result<Option<Offer>, Fault> {
        let (encoded, services) = if let Some(source) = self.describe.clone() {
            let dir = self.dir.clone();
            let described = tokio::task::spawn_blocking(move || source.describe(&dir)).await;
            let described = described.unwrap_or_else(|error| Err(error.to_string()));
            let (encoded, services) =
                described.map_err(|why| Fault::Undescribed(format!("cannot be described: {why}")))?;
            (encoded, Some(services))
        } else if let Some(file) = &self.serve.descriptors {
            (
                tokio::fs::read(self.dir.join(file))
                    .await
                    .map_err(|error| self.unusable(&error.to_string()))?,
                None,
            )
        } else {
            return Ok(None);
        };
        let hint = "make the file with `protoc --include_imports --descriptor_set_out`, or name the .proto file in `proto`";
        let methods = Methods::read([&*encoded]).map_err(|_| self.unusable(hint))?;
        let services = chosen(services.unwrap_or_else(|| methods.services()), &self.serve)?;
        Ok(Some(Offer { services, descriptors: vec![encoded.into()], methods }))
    }

    fn unusable(&self, why: &str) -> Fault {
        let file = self.dir.join(self.serve.descriptors.clone().unwrap_or_default());
        Fault::Undescribed(format!("cannot be described by {}: {why}", file.display()))
    }
}

/// Like [`ask`], for a process of an HTTP ward. Its probe has the first of the ward's `hosts`.
pub(super) async fn ask_http(
    upstream: &wardkeep_transport::upstream::Upstream,
    route: &Route,
    known: Option<Arc<Offer>>,
) -> Result<Arc<Offer>, Fault> {
    let host = route.record.rules.load().hosts.iter().find(|host| !host.starts_with('*')).cloned();
    match upstream.check(host.as_deref().unwrap_or("localhost")).await {
        Ok(()) => Ok(known.unwrap_or_else(|| Arc::new(Offer::of_http(&route.ward)))),
        Err(Unwell::Failed(failure)) => Err(failure.into()),
        Err(probe @ Unwell::Probe(status)) if matches!(status.as_u16(), 400..=403 | 405 | 421) => {
            Err(Fault::RefusesProbe(probe.to_string()))
        }
        Err(other) => Err(Fault::NotReady(other.to_string())),
    }
}

type Channel = Checked<BoxCloneSyncService<Request<Body>, Response<Body>, Status>>;

/// For calls of our own to a process.
pub(super) async fn channel(upstream: &Upstream) -> Result<Channel, Fault> {
    let pool = upstream.pool();
    // A status could not say why there is no connection.
    pool.stream(None).await?;
    let send = move |request: Request<Body>| {
        let pool = pool.clone();
        let reply = async move { upstream::send(pool.stream(None).await?, request).await };
        reply.map_ok(|reply| reply.map(Body::new)).map_err(|fault| Status::unavailable(format!("it {fault}")))
    };
    Ok(Checked(BoxCloneSyncService::new(service_fn(send))))
}

/// Checks the health of a process, and returns its services. `known` is the result of the last time.
pub(super) async fn ask(
    upstream: &Upstream,
    settings: &Settings,
    known: Option<Arc<Offer>>,
) -> Result<Arc<Offer>, Fault> {
    let channel = channel(upstream).await?;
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
    let serve = &settings.serve;
    if let Some(known) = known.clone().filter(|_| settings.describe.is_some() || serve.descriptors.is_some())
    {
        return Ok(known);
    }
    if let Some(offer) = settings.read().await? {
        return Ok(Arc::new(offer));
    }
    let mut reflection = Reflection::new(grpc);
    let listed = match reflection.services().await {
        Ok(listed) => listed,
        Err(status) if !is_absent(&status) => return Err(failed("reflection", &status)),
        Err(_) if serve.services.is_empty() => {
            let is_container = matches!(upstream.address, Address::Container(..));
            return Err(Fault::Undescribed(if is_container { NO_LABEL } else { NO_REFLECTION }.to_owned()));
        }
        Err(_) => serve.named_services().to_vec(),
    };
    let services = chosen(listed.into_iter().collect(), serve)?;
    if let Some(known) = known.filter(|known| known.services == services) {
        return Ok(known);
    }
    let mut offer = Offer { services, ..Offer::default() };
    for service in offer.services.iter().filter(|name| *name != ANY_SERVICE) {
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
    let named = serve.named_services();
    if let Some(missing) = named.iter().find(|name| !all.contains(name)) {
        return Err(Fault::Undescribed(format!("has no service {missing}, only [{:.200}]", all.join(", "))));
    }
    all.retain(|name| named.is_empty() || named.contains(name));
    match all.len() {
        0 if serve.takes_any_service() && serve.dedupe.is_none() => Ok(vec![ANY_SERVICE.to_owned()]),
        0 => Err(Fault::Undescribed(
            "lists no service of its own; add its services to its reflection".to_owned(),
        )),
        1..=MAX_SERVICES => Ok(all),
        many => Err(Fault::Undescribed(format!("has {many} services; list up to {MAX_SERVICES} in `serve`"))),
    }
}
