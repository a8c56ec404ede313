//! `deploy --requests` for gRPC: the command calls the nodes itself, so the supervisor never sees a request.

use std::{
    collections::{HashMap, hash_map::Entry},
    fs::File,
    path::Path,
    time::Duration,
};

use prost_reflect::{DynamicMessage, MethodDescriptor};
use prost_types::method_options::IdempotencyLevel;
use serde::Deserialize;
use tokio::{sync::watch, time::sleep};
use tonic::{Response, Status, client::Grpc};
use wardkeep_config::{
    input::{self, Requests},
    protobuf::{codec::RawCodec, dynamic},
};
use wardkeep_console::operator::{
    exit::Failure,
    session::{CheckedChannel, MAX_REPLY_BYTES, Session},
};
use wardkeep_proto::v1::{Deploy, DeployStage, Fleet};
use wardkeep_report::format::{count, one_line};

use crate::cli::{
    method::{path, types_of},
    protobuf::types::Types,
};

/// Most bytes of all requests together. They are kept in memory.
const MAX_BYTES: usize = 64 << 20;

/// Between two calls, so that the candidate keeps up.
const PAUSE: Duration = Duration::from_millis(5);

const FORM: &str = r#"write {"method": "package.Service/Method", "request": {...}}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    method: String,
    request: Option<serde_json::Value>,
}

/// The calls of a file.
pub(super) struct Supplied {
    calls: Vec<(MethodDescriptor, DynamicMessage)>,
    sent: usize,
    /// How many have failed, and why the last one did.
    failed: (usize, String),
}

impl Supplied {
    /// Reads and checks all calls. `named` are the methods that the operator lets be shadowed.
    pub(super) async fn read(session: &Session, file: &Path, named: &[String]) -> Result<Self, Failure> {
        let wrong = |why: String| Failure::usage(one_line(&format!("{}: {why}", file.display())));
        let opened = File::open(file).map_err(|error| wrong(error.to_string()))?;
        let (mut methods, mut calls, mut bytes) = (HashMap::new(), Vec::new(), 0);
        for (number, text) in Requests::new(input::decoded(opened), MAX_BYTES, false) {
            let call = async {
                let text = text.map_err(|error| Failure::usage(error.to_string()))?;
                bytes += text.len();
                let line: Line = serde_json::from_str(&text).map_err(|_| Failure::usage(FORM))?;
                let types = match methods.entry(line.method) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        let found = look_up(session, new.key(), named).await?;
                        new.insert(found)
                    }
                };
                let request = line.request.map_or_else(|| "{}".to_owned(), |it| it.to_string());
                Ok::<_, Failure>((types.method.clone(), types.request(&request).await?))
            };
            let at_line = |it: Failure| Failure {
                message: format!("{}, line {number}: {}", file.display(), it.message),
                ..it
            };
            calls.push(call.await.map_err(at_line)?);
            if bytes > MAX_BYTES {
                let most = MAX_BYTES >> 20;
                return Err(wrong(format!("it has more than {most} MiB; a few hundred requests are enough")));
            }
        }
        if calls.is_empty() {
            return Err(wrong(format!("it has no calls; {FORM}")));
        }
        Ok(Self { calls, sent: 0, failed: Default::default() })
    }

    /// Makes the calls one after the other, again and again, at the node whose calls are being watched.
    pub(super) async fn send(
        &mut self,
        session: &Session,
        fleet: &Fleet,
        deploy: watch::Receiver<Deploy>,
    ) -> ! {
        let mut channels = HashMap::<String, CheckedChannel>::new();
        loop {
            sleep(PAUSE).await;
            let (method, message) = self.calls[self.sent % self.calls.len()].clone();
            let Some(uri) = watched(&deploy.borrow(), fleet) else { continue };
            let call = async {
                let channel = match channels.entry(uri.to_owned()) {
                    Entry::Occupied(open) => open.get().clone(),
                    Entry::Vacant(new) => new.insert(session.channel(uri).await?).clone(),
                };
                let mut grpc = Grpc::new(channel).max_decoding_message_size(MAX_REPLY_BYTES);
                let call = async {
                    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
                    let path = path(&method).parse().map_err(|_| Status::invalid_argument("not a method"))?;
                    let request = session.request(dynamic::encoded(&message));
                    let reply = grpc.unary(request, path, RawCodec).await?;
                    dynamic::reply_of(&method, reply.get_ref()).map(Response::new)
                };
                session.answer(uri, call).await
            };
            if let Err(failure) = call.await {
                self.failed = (self.failed.0 + 1, failure.message);
            }
            self.sent += 1;
        }
    }

    pub(super) fn summary(&self) -> String {
        let (made, requests) = (count(self.sent, "call"), count(self.calls.len(), "request"));
        let failed = match &self.failed {
            (0, _) => String::new(),
            (failed, why) => format!(" Of these, {failed} have failed: {why}"),
        };
        format!(
            "This command made {made} with the {requests} of your file. A repeated request proves less than a new one.{failed}"
        )
    }
}

async fn is_declared_safe(session: &Session, path: &str) -> Result<bool, Failure> {
    let (_, fleet) = session.fleet().await?;
    let mut specs = fleet.wards.iter().filter_map(|ward| ward.spec.as_ref());
    Ok(specs.any(|spec| {
        spec.methods.iter().any(|it| it == path) && wardkeep_proto::patterns::any_matches(&spec.safe, path)
    }))
}

async fn look_up<'a>(session: &'a Session, name: &str, named: &[String]) -> Result<Types<'a>, Failure> {
    let types = types_of(session, name).await?;
    let method = &types.method;
    let level = method.method_descriptor_proto().options.as_ref().map(|it| it.idempotency_level());
    if method.is_client_streaming() || method.is_server_streaming() {
        return Err(Failure::usage(format!("{name} streams, and only unary methods are shadowed")));
    } else if level != Some(IdempotencyLevel::NoSideEffects)
        && !named.contains(&path(method))
        && !is_declared_safe(session, &path(method)).await?
    {
        let why = format!(
            "{name} is not declared NO_SIDE_EFFECTS; if it may run any number of times, pass --shadow {name}"
        );
        return Err(Failure::usage(why));
    }
    Ok(types)
}

/// The address of a node whose calls count for the stage.
fn watched<'a>(deploy: &Deploy, fleet: &'a Fleet) -> Option<&'a str> {
    let is_watched = (DeployStage::Shadow..=DeployStage::Roll).contains(&deploy.stage());
    let target =
        deploy.targets.iter().skip(deploy.current as usize).find(|it| is_watched && !it.ward.is_empty())?;
    Some(&fleet.nodes.iter().filter_map(|node| node.info.as_ref()).find(|info| info.name == target.node)?.uri)
}
