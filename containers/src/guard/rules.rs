//! Which requests the guard passes on to the engine. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bollard::models::{ContainerCreateBody, HostConfig};
use http::Method;

use crate::{
    container::{Known, PROJECT},
    images::REPOSITORY,
    settings,
};

/// What a request would do. All others are refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action<'a> {
    /// It lists events, shows an image or an `Exec`, or changes our own tags. It is not limited to the project.
    Harmless,
    /// It lists containers.
    List,
    /// It shows a container. The second part is what follows the ID.
    Read(&'a str, &'a str),
    /// It starts, stops, renames or removes one.
    Change(&'a str, &'a str),
    Exec(&'a str),
    /// It starts an `Exec` that already exists.
    StartExec,
    Create,
    Connect(&'a str),
}

/// Splits off the version of the API, as in `/v1.47`.
pub(super) fn without_version(path: &str) -> (&str, &str) {
    let length = if path.starts_with("/v1.") { path[1..].find('/').map_or(0, |at| at + 1) } else { 0 };
    path.split_at(length)
}

pub(super) fn action<'a>(method: &Method, path: &'a str, query: &str) -> Option<Action<'a>> {
    let parts = Vec::from_iter(path.split('/').skip(1));
    // The engine would read such a path as another one.
    if path.contains('%') || parts.iter().any(|part| ["", ".", ".."].contains(part)) {
        return None;
    }

    match (method.as_str(), &parts[..]) {
        ("GET", ["version" | "events"] | ["images" | "exec", .., "json"]) => Some(Action::Harmless),
        ("GET", ["containers", "json"]) => Some(Action::List),
        ("GET", ["containers", id, what @ ("json" | "logs" | "stats")]) => Some(Action::Read(id, what)),
        ("POST", ["containers", id, what @ ("start" | "stop" | "restart" | "unpause" | "rename")]) => {
            Some(Action::Change(id, what))
        }
        ("DELETE", ["containers", id]) => Some(Action::Change(id, "")),
        ("POST", ["containers", id, "exec"]) => Some(Action::Exec(id)),
        ("POST", ["exec", _, "start"]) => Some(Action::StartExec),
        ("POST", ["containers", "create"]) => Some(Action::Create),
        ("POST", ["networks", name, "connect"]) => Some(Action::Connect(name)),
        ("POST", ["images", _, "tag"]) if is_our_tag(query) => Some(Action::Harmless),
        ("DELETE", ["images", name]) if name.split_once(':')?.0 == REPOSITORY => Some(Action::Harmless),
        _ => None,
    }
}

fn is_our_tag(query: &str) -> bool {
    let pairs: Vec<(String, String)> = serde_urlencoded::from_str(query).unwrap_or_default();
    let repositories = pairs.iter().filter(|(name, _)| name == "repo").map(|(_, value)| value);
    !query.contains(';') && repositories.eq([REPOSITORY])
}

/// The compose project, and the container of `up`.
pub(super) struct Scope {
    pub(super) project: String,
    pub(super) own_id: String,
}

impl Scope {
    /// The query of a list of containers, with a filter that leaves only those of the project.
    pub(super) fn list_query(&self, query: &str) -> Option<String> {
        let mut pairs: BTreeMap<String, String> = serde_urlencoded::from_str(query).ok()?;
        let mut filters: BTreeMap<String, Vec<String>> =
            serde_json::from_str(pairs.get("filters").map_or("{}", String::as_str)).ok()?;
        // A container needs all of these labels.
        filters.entry("label".to_owned()).or_default().push(format!("{PROJECT}={}", self.project));
        pairs.insert("filters".to_owned(), serde_json::to_string(&filters).ok()?);
        serde_urlencoded::to_string(pairs).ok()
    }

    pub(super) fn may_read(&self, container: &Known) -> bool {
        container.label(PROJECT) == Some(&self.project)
    }

    /// Our own container has the socket, and so may one that the owner has not labelled.
    pub(super) fn may_change(&self, container: &Known) -> bool {
        self.may_read(container) && container.is_labelled() && container.id() != self.own_id
    }

    /// Whether a new container has the same mounts, devices, rights and networks as `model`.
    pub(super) fn may_create(&self, new: &ContainerCreateBody, model: &Known) -> bool {
        let project = new.labels.as_ref().and_then(|labels| labels.get(PROJECT));
        let mut networks = new.networking_config.iter().flat_map(|it| &it.endpoints_config).flatten();
        let allowed = BTreeSet::from_iter(model.networks().map(|(name, _)| name));

        let wanted = new.host_config.clone().map(in_order);
        let of_successor = settings::host_config(model).map(in_order);
        let of_candidate = of_successor.clone().map(settings::unpublished);
        self.may_change(model)
            && project == Some(&self.project)
            && networks.all(|(name, _)| allowed.contains(name))
            && (wanted == of_successor || wanted == of_candidate)
    }
}

/// The engine lists mounts in any order.
fn in_order(mut host: HostConfig) -> HostConfig {
    host.mounts.iter_mut().for_each(|mounts| mounts.sort_by(|a, b| a.target.cmp(&b.target)));
    host
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn scope() -> Scope {
        Scope { project: "shop".to_owned(), own_id: "own".to_owned() }
    }

    fn container(id: &str, labels: &Value) -> Known {
        Known::of(json!({
            "Id": id,
            "Config": { "Labels": labels },
            "HostConfig": { "Binds": ["/srv/shop:/data"], "RestartPolicy": { "Name": "always" } },
            "NetworkSettings": { "Networks": { "shop_default": {} } },
        }))
    }

    #[test]
    fn only_the_requests_that_wardkeep_makes_are_known() {
        let of = |line: &'static str| {
            let (method, target) = line.split_once(' ').unwrap();
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            action(&method.parse().unwrap(), without_version(path).1, query)
        };
        assert_eq!(of("GET /v1.47/containers/abc/logs"), Some(Action::Read("abc", "logs")));
        assert_eq!(of("DELETE /containers/abc"), Some(Action::Change("abc", "")));
        assert_eq!(of("GET /images/ghcr.io/shop/web:1/json"), Some(Action::Harmless));
        assert_eq!(of("POST /images/sha256:1/tag?repo=wardkeep-kept&tag=a"), Some(Action::Harmless));
        assert_eq!(of("DELETE /images/wardkeep-kept:a"), Some(Action::Harmless));
        for refused in [
            "POST /images/create?fromImage=other",
            "POST /images/sha256:1/tag?repo=postgres",
            "POST /images/sha256:1/tag?repo=postgres&repo=wardkeep-kept",
            "DELETE /images/postgres:17",
            "GET /containers/abc/archive",
            "GET /images/../containers/abc/json",
            "GET /images/%2e%2e/containers/abc/json",
            "POST /containers/abc/update",
            "POST /volumes/create",
        ] {
            assert_eq!(of(refused), None, "{refused}");
        }
    }

    #[test]
    fn a_list_has_only_the_containers_of_the_project() {
        let filters = |query| {
            let pairs: BTreeMap<String, String> =
                serde_urlencoded::from_str(&scope().list_query(query).unwrap()).unwrap();
            serde_json::from_str::<Value>(&pairs["filters"]).unwrap()
        };
        let own = format!("{PROJECT}=shop");
        assert_eq!(filters("all=true"), json!({ "label": [own] }));
        assert_eq!(filters(r#"filters={"label":["a"]}"#), json!({ "label": ["a", own] }));
    }

    #[test]
    fn only_labelled_containers_of_the_project_may_be_changed() {
        let labelled = json!({ PROJECT: "shop", "wardkeep.http": "80" });
        let of_other_project = container("a", &json!({ PROJECT: "blog", "wardkeep.http": "80" }));
        let unlabelled = container("b", &json!({ PROJECT: "shop" }));

        assert!(scope().may_change(&container("web", &labelled)));
        assert!(!scope().may_change(&container("own", &labelled)));
        assert!(scope().may_read(&unlabelled) && !scope().may_change(&unlabelled));
        assert!(!scope().may_read(&of_other_project) && !scope().may_change(&of_other_project));
    }

    #[test]
    fn a_new_container_gets_no_more_than_one_that_compose_has_made() {
        let model = container("web", &json!({ PROJECT: "shop", "wardkeep.http": "80" }));
        let may_create = |change: fn(&mut Value)| {
            let mut new = json!({
                "Labels": { PROJECT: "shop" },
                "HostConfig": settings::host_config(&model),
                "NetworkingConfig": { "EndpointsConfig": { "shop_default": {} } },
            });
            change(&mut new);
            scope().may_create(&serde_json::from_value(new).unwrap(), &model)
        };

        assert!(may_create(|_| {}));
        assert!(may_create(|new| new["HostConfig"]["RestartPolicy"] = Value::Null));
        assert!(!may_create(|new| new["HostConfig"]["Privileged"] = json!(true)));
        assert!(!may_create(|new| new["HostConfig"]["Binds"] = json!(["/:/data"])));
        assert!(!may_create(|new| new["Labels"][PROJECT] = json!("blog")));
        assert!(!may_create(|new| new["NetworkingConfig"]["EndpointsConfig"]["blog_default"] = json!({})));
    }
}
