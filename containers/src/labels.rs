//! What the labels of a service say. Pure.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use wardkeep_config::{
    containers::{Keys, Labelled, PREFIX, label_names},
    label::truth,
    proxy::Protocol,
};
use wardkeep_node::containers::Engine;

use super::container::{Known, OURS};

const KINDS: [&str; 3] = ["http", "grpc", "watch"];

const DEPENDS_ON: &str = "com.docker.compose.depends_on";

/// A labelled service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    /// `None` if it gets no calls from us.
    pub port: Option<(Protocol, u16)>,
    /// Its labels cannot work, so its containers are left alone.
    pub(super) is_ignored: bool,
    pub(super) problem: Option<String>,
    pub(super) keys: Keys,
}

/// An entry of `depends_on`.
pub(super) struct Dependency<'a> {
    pub(super) service: &'a str,
    /// That service has to run to its end first.
    pub(super) is_task: bool,
    /// `restart: true`
    pub(super) restarts: bool,
}

/// Compose 1 notes none.
pub(super) fn depends_on(container: &Known) -> impl Iterator<Item = Dependency<'_>> {
    container.label(DEPENDS_ON).unwrap_or_default().split_terminator(',').map(|item| {
        let mut parts = item.split(':');
        Dependency {
            service: parts.next().unwrap_or_default(),
            is_task: parts.next() == Some("service_completed_successfully"),
            restarts: parts.next() == Some("true"),
        }
    })
}

/// The services that a container needs while it runs.
pub(super) fn dependencies(container: &Known) -> Vec<String> {
    let mut names =
        Vec::from_iter(depends_on(container).filter(|it| !it.is_task).map(|it| it.service.to_owned()));
    names.sort();
    names
}

impl Description {
    /// `None` if the service has no label of ours, or says that it is not to be watched. After a mistake, it serves as `before`.
    pub(super) fn read(
        service: &str,
        labels: &HashMap<String, String>,
        before: Option<&Self>,
    ) -> Option<Self> {
        let ours = labels.iter().filter(|(name, _)| !name.starts_with(OURS));
        let ours = BTreeMap::from_iter(
            ours.filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?, value.trim()))),
        );
        if ours.iter().all(|(name, value)| *name == "watch" && truth(value) == Ok(false)) {
            return None;
        }
        let others = label_names();
        let unknown = ours.keys().find(|name| !KINDS.contains(name) && !others.contains(name)).map(|name| {
            format!(
                "there is no label {PREFIX}{name:.40}, only {PREFIX}{}, .{}",
                KINDS.join(", ."),
                others.join(", .")
            )
        });
        let before = before.filter(|it| it.port.is_some());
        let mut parsed = Self::parse(service, &ours);
        // The unknown label may be a misspelling of one that has gone.
        if let (Ok(now), Some(before), Some(why)) = (&parsed, before, &unknown)
            && (now.port, &now.keys) != (before.port, &before.keys)
        {
            parsed = Err(why.clone());
        }
        Some(match (parsed, before) {
            (Ok(description), _) => Self { problem: unknown, ..description },
            (Err(why), Some(before)) => {
                let problem = format!(
                    "its new labels cannot work, so the old ones apply until wardkeep restarts: {}",
                    unknown.unwrap_or(why)
                );
                Self { problem: Some(problem), ..before.clone() }
            }
            (Err(why), None) => {
                let problem =
                    format!("its labels cannot work, so it is left alone: {}", unknown.unwrap_or(why));
                Self { is_ignored: true, problem: Some(problem), ..Self::default() }
            }
        })
    }

    fn parse(service: &str, labels: &BTreeMap<&str, &str>) -> Result<Self, String> {
        let with_text = |name| Some((name, (*labels.get(name)?).to_owned()));
        let others = BTreeMap::from_iter(label_names().into_iter().filter_map(with_text));
        let is_watched = || {
            labels
                .get("watch")
                .map_or(Ok(false), |text| truth(text).map_err(|why| format!("{PREFIX}watch {why}")))
        };
        let port = |name: &str, value: &str| {
            let port = value.parse().ok().filter(|port| *port > 0);
            port.ok_or_else(|| {
                format!(
                    "{PREFIX}{name} is {value:.40?}; write the port inside the container, such as \"8000\""
                )
            })
        };
        let port = match (labels.get("http"), labels.get("grpc")) {
            (Some(_), Some(_)) => {
                return Err(format!("a service has one port here; remove {PREFIX}http or {PREFIX}grpc"));
            }
            (Some(value), None) => Some((Protocol::Http, port("http", value)?)),
            (None, Some(value)) => Some((Protocol::Grpc, port("grpc", value)?)),
            (None, None) => match others.keys().find(|name| **name != "release_with") {
                None if is_watched()? || labels.contains_key("release_with") => None,
                other => {
                    return Err(format!(
                        "{PREFIX}{} needs {PREFIX}http or {PREFIX}grpc",
                        other.unwrap_or(&"watch")
                    ));
                }
            },
        };
        let keys = Keys { protocol: port.map(|(protocol, _)| protocol), after: Vec::new(), labels: others };
        keys.check(service)?;
        Ok(Self { port, keys, ..Self::default() })
    }

    pub(super) fn ward(&self, name: &str, engine: Arc<dyn Engine>) -> Labelled {
        Labelled { name: name.to_owned(), keys: self.keys.clone(), is_ignored: self.is_ignored, engine }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(labels: &str) -> Option<Description> {
        let pairs = labels.split(';').filter_map(|pair| pair.split_once('='));
        Description::read(
            "web",
            &pairs.map(|(name, value)| (format!("{PREFIX}{name}"), value.to_owned())).collect(),
            None,
        )
    }

    #[test]
    fn labels_describe_a_ward_or_say_what_to_write() {
        assert_eq!([read(""), read("watch=false"), read("deploy.tag=shop")], [None, None, None]);
        assert_eq!(read("watch=True"), Some(Description::default()));
        let web = read("http= 8000;once=/login/*, /reset/*;probe=/healthz").unwrap();
        assert_eq!((web.port, web.keys.labels.len(), web.problem), (Some((Protocol::Http, 8000)), 2, None));
        let worker = read("release_with=shop").unwrap();
        assert_eq!(
            (worker.port, worker.keys.labels.get("release_with").cloned(), worker.problem),
            (None, Some("shop".into()), None)
        );
        let misspelt = read("grpc=50051;save=*/Get*").unwrap();
        assert!(!misspelt.is_ignored && misspelt.problem.unwrap().contains("no label wardkeep.save"));
        for (labels, remedy) in [
            ("http=80:8000", "write the port inside the container"),
            ("http=0", "write the port"),
            ("htp=80", "only wardkeep.http"),
            ("http=80;grpc=81", "remove wardkeep.http or"),
            ("watch=yes", "write \"true\""),
            ("watch=true;probe=/", "wardkeep.probe needs wardkeep.http"),
            ("http=80;once=login", "\"/login/*\""),
            ("http=80;probe=healthz", "write a path"),
            ("grpc=80;hosts=a.test", "HTTP"),
            ("http=80;accept_changes=all", "write any of text"),
            ("http=80;release_command=a && b", "sh -c"),
            ("http=80;keep_old_assets=30", "30s"),
            ("grpc=80;sticky=true", "HTTP"),
            ("release_with=web", "names the ward itself"),
        ] {
            let Description { is_ignored, problem, port, .. } = read(labels).unwrap();
            assert!(
                is_ignored && port.is_none() && problem.as_ref().unwrap().contains(remedy),
                "{labels}: {problem:?}"
            );
        }
    }
}
