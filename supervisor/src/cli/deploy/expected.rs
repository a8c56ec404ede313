//! `deploy --expect-change`: reads its values, and refuses a field that the old release does not have.

use std::collections::BTreeSet;

use prost_reflect::{DescriptorPool, MessageDescriptor};
use wardkeep_console::operator::{exit::Failure, session::Session};
use wardkeep_proto::{
    fields::{ORDER, SHAPE},
    protocol::{
        self,
        http::{OTHER_ROUTES, is_http, service, ward_of},
    },
    v1::{DeployRequest, Fleet},
};
use wardkeep_report::{
    format::{list, one_line},
    names::short_name,
};
use wardkeep_server::deploys::{OF_RELEASE, is_within};

use crate::cli::method::{in_directory, split, types_of};

/// What can be named in place of a field.
const OTHER_PARTS: [&str; 6] = ["@status", "@latency", "@metadata", "@details", "@reply", "@other"];

/// The form that the supervisor takes: the name of a method begins with a slash.
/// `ward` is the subject of the deploy, if that serves HTTP.
pub(super) fn parse(change: &str, http_ward: Option<&str>) -> Result<String, Failure> {
    if let Some(whole) = OF_RELEASE.iter().find(|it| change.rsplit(':').next() == Some(it)) {
        return Ok((*whole).to_owned());
    }
    let path = format!("/{}", change.trim_start_matches('/'));
    if is_http(&path) {
        return Ok(path);
    }
    if let Some(ward) = http_ward {
        return parse_route(change, ward);
    }
    if !change.contains(['/', ':', '@']) {
        return Ok(change.to_owned());
    }
    split(change).map(|(service, rest)| format!("/{service}/{rest}"))
}

/// `GET /users/{id}:name`. `*` stands for all routes.
fn parse_route(change: &str, ward: &str) -> Result<String, Failure> {
    let (route, field) = change.split_at(change.find(':').unwrap_or(change.len()));
    let route = match route.split_once(" /") {
        _ if route == "*" => route.to_owned(),
        _ if route == OTHER_ROUTES => String::new(),
        Some((verb, path)) if verb.bytes().all(|byte| byte.is_ascii_uppercase()) => format!("{verb}/{path}"),
        _ => {
            let example =
                "write a route as the report has it, such as 'GET /users/{id}:name', or '*:@text' for all";
            return Err(Failure::usage(one_line(&format!("--expect-change {change}: {example}"))));
        }
    };
    Ok(format!("/{}/{route}{field}", service(ward)))
}

/// An entry as the operator writes it, in a deploy of this subject.
pub(super) fn written(entry: &str, subject: &str) -> String {
    let (path, field) = entry.split_at(entry.find(':').unwrap_or(entry.len()));
    if ward_of(protocol::service_of(path)) == Some(subject) {
        return format!("{}{field}", protocol::short_name(path));
    }
    entry.trim_start_matches('/').to_owned()
}

/// Checks the fields of a request. Those of a service that does not describe itself are taken as they are.
pub(super) async fn check(session: &Session, fleet: &Fleet, request: &DeployRequest) -> Result<(), Failure> {
    for change in
        request.expected_changes.iter().filter(|it| !OF_RELEASE.contains(&it.as_str()) && !is_http(it))
    {
        let checked = match change.split_once(':') {
            Some((method, field)) => check_field_of_reply(session, method, field).await,
            None if change.starts_with('/') => Ok(()),
            None => check_full_name(session, fleet, request, change).await,
        };
        checked.map_err(|why| {
            Failure::usage(one_line(&format!("--expect-change {}: {why}", change.trim_start_matches('/'))))
        })?;
    }
    Ok(())
}

async fn check_field_of_reply(session: &Session, method: &str, field: &str) -> Result<(), String> {
    if field.starts_with('@') {
        if OTHER_PARTS.iter().any(|part| is_within(field, part)) {
            return Ok(());
        }
        return Err(format!("there is no {field}, only {}", list(OTHER_PARTS, 4)));
    }
    // The supervisor refuses a method that does not exist.
    let Ok(types) = types_of(session, method).await else { return Ok(()) };
    check_path(&types.method.output(), field.trim_end_matches(ORDER).trim_end_matches(SHAPE))
}

fn check_path(message: &MessageDescriptor, path: &str) -> Result<(), String> {
    let (name, inside) = path.split_once('.').unzip();
    let name = name.unwrap_or(path);
    let Some(field) = message.get_field_by_name(name) else {
        let known = list(message.fields().map(|it| it.name().to_owned()), 8);
        return Err(format!("{} has no field `{name}`, only {known}", message.full_name()));
    };
    match (inside, field.kind().as_message()) {
        // It can hold any type.
        _ if message.full_name() == "google.protobuf.Any" => Ok(()),
        (None, _) => Ok(()),
        (Some(inside), Some(message)) => check_path(message, inside),
        (Some(inside), None) => Err(format!("`{name}` is no message, so it has no field `{inside}`")),
    }
}

async fn check_full_name(
    session: &Session,
    fleet: &Fleet,
    request: &DeployRequest,
    name: &str,
) -> Result<(), String> {
    let wards =
        fleet.wards.iter().filter(|it| short_name(it) == request.ward || it.node == request.candidate);
    let services: BTreeSet<_> = wards.filter_map(|it| it.spec.as_ref()).flat_map(|it| &it.services).collect();
    let mut is_described = false;
    for service in services {
        let Ok(target) = in_directory(session, service, "").await else { continue };
        if has_name(target.service.parent_pool(), name) {
            return Ok(());
        }
        is_described = true;
    }
    if is_described {
        return Err(
            "the old release has no such type or field; write package.Type.field, or SERVICE/METHOD:FIELD"
                .to_owned(),
        );
    }
    Ok(())
}

/// Whether there is such a type, or a type that may have such a member. A field that is newly required is not known yet.
fn has_name(pool: &DescriptorPool, name: &str) -> bool {
    let (outer, member) = name.rsplit_once('.').unwrap_or_default();
    let has_field = |it: MessageDescriptor| {
        it.get_field_by_name(member).is_some() || it.parent_file().syntax() == prost_reflect::Syntax::Proto2
    };
    pool.get_message_by_name(name).is_some()
        || pool.get_enum_by_name(name).is_some()
        || pool.get_message_by_name(outer).is_some_and(has_field)
        || pool.get_enum_by_name(outer).is_some_and(|it| it.get_value_by_name(member).is_some())
}
