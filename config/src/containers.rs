//! The wards of `up --docker`: what the labels of a compose service say, together with its entry in the file.

use std::{fmt, sync::Arc, time::Duration};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};
use wardkeep_node::containers::Engine;
use wardkeep_server::wire::check_name;

use super::{
    file::{StopTo, WardEntry},
    proxy::Protocol,
};

/// The command of an entry that has none, because it is about a service.
const NO_COMMAND: &str = "the-containers-of-a-service";

/// The keys of a ward that labels can set.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Keys {
    /// `None`: it is only watched.
    pub protocol: Option<Protocol>,
    pub http2: bool,
    pub sticky: bool,
    pub stop_first: Option<bool>,
    pub workers: Option<std::num::NonZeroU16>,
    pub probe: Option<String>,
    pub safe: Vec<String>,
    pub idempotent: Vec<String>,
    pub services: Vec<String>,
    pub once: Vec<String>,
    pub hosts: Vec<String>,
    pub after: Vec<String>,
    pub accept_changes: Vec<String>,
    pub keep_old_assets: Option<Duration>,
    pub release_command: Option<Vec<String>>,
    pub release_timeout: Option<Duration>,
    pub release_with: Option<String>,
}

/// A compose service that is a ward.
pub struct Labelled {
    pub name: String,
    pub keys: Keys,
    /// Its labels cannot work. The ward only shows that.
    pub is_ignored: bool,
    pub engine: Arc<dyn Engine>,
}

/// Lists the services that are wards now.
#[derive(Clone)]
pub struct Services(pub Arc<dyn Fn() -> Vec<Labelled> + Send + Sync>);

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Services")
    }
}

fn parsed<T: serde::de::DeserializeOwned>(table: toml::Table) -> Result<T, String> {
    table.try_into().map_err(|error| error.message().to_owned())
}

impl Keys {
    /// Says in one line what cannot work.
    pub fn check(&self, service: &str) -> Result<(), String> {
        let entry = self.entry(service, None)?;
        let checked = entry.check_release_with(&[]).and_then(|()| entry.ward());
        checked.map(drop).map_err(|why| why.trim_start_matches(&format!("ward {service}: ")).to_owned())
    }

    /// The lists of the labels and of the file are joined. Otherwise the labels count.
    fn entry(&self, name: &str, of_file: Option<WardEntry>) -> Result<WardEntry, String> {
        let mut entry =
            of_file.map_or_else(|| parsed(toml::toml! { name = name command = NO_COMMAND }), Ok)?;
        // So that `config apply` sees it if a service that was only watched gets calls.
        entry.command =
            vec![name.to_owned(), if self.protocol.is_some() { "serves" } else { "is watched" }.to_owned()];
        entry.sticky |= self.sticky;
        entry.keep_old_assets = self.keep_old_assets.or(entry.keep_old_assets);
        entry.release_command = self.release_command.clone().or(entry.release_command);
        entry.release_timeout = self.release_timeout.or(entry.release_timeout);
        entry.release_with = self.release_with.clone().or(entry.release_with);
        let serve = entry.serve.get_or_insert_default();
        serve.protocol = self.protocol;
        serve.http2 |= self.http2;
        serve.stop_first = self.stop_first.or(serve.stop_first);
        serve.workers = self.workers.or(serve.workers);
        if let Some(path) = self.probe.clone() {
            entry.probe = Some(parsed(toml::toml! { http = path })?);
        }
        let lists = [
            (&mut serve.services, &self.services),
            (&mut entry.safe, &self.safe),
            (&mut entry.idempotent, &self.idempotent),
            (&mut entry.once, &self.once),
            (&mut entry.hosts, &self.hosts),
            (&mut entry.after, &self.after),
            (&mut entry.accept_changes, &self.accept_changes),
        ];
        for (list, more) in lists {
            list.retain(|item| !more.contains(item));
            list.extend(more.iter().cloned());
        }
        Ok(entry)
    }
}

/// The keys of an entry that only say how a process is started or stopped.
fn keys_of_processes(entry: &WardEntry) -> impl Iterator<Item = &'static str> {
    let keys = [
        ("dir", entry.dir.is_some()),
        ("stop_signal", entry.stop_signal.is_some()),
        ("stop_to", matches!(entry.stop_to, StopTo::Program)),
        ("success_exit_status", !entry.success_exit_status.is_empty()),
        ("proxy", entry.proxy.is_some()),
        ("serve.address", entry.serve.as_ref().is_some_and(|serve| serve.address.is_some())),
        ("serve.port", entry.serve.as_ref().is_some_and(|serve| serve.port)),
    ];
    keys.into_iter().filter_map(|(key, is_set)| is_set.then_some(key))
}

/// Lets the entries in a file do without a command.
pub(super) fn allow_no_command(file: &mut DeTable<'_>) {
    let Some(DeValue::Array(wards)) = file.get_mut("ward").map(Spanned::get_mut) else { return };
    for ward in wards.iter_mut() {
        let place = ward.span();
        if let DeValue::Table(keys) = ward.get_mut()
            && keys.get("command").is_none()
        {
            keys.insert(
                Spanned::new(place.clone(), "command".into()),
                Spanned::new(place, DeValue::String(NO_COMMAND.into())),
            );
        }
    }
}

/// Adds a ward for each service. An entry without a command has no effect while no labelled service has its name.
pub(super) fn add(entries: &mut Vec<WardEntry>, services: &[Labelled]) -> Result<(), String> {
    let mut of_services = Vec::from_iter(entries.extract_if(.., |entry| entry.command == [NO_COMMAND]));
    for Labelled { name, keys, is_ignored, engine } in services {
        if let Err(why) = check_name("service", name) {
            tracing::warn!("{why}; it is left alone");
            continue;
        }
        let of_file = of_services.extract_if(.., |entry| entry.name == *name).next();
        let mut entry = keys.entry(name, of_file.filter(|_| !is_ignored))?;
        if entry.copies.is_some()
            || !entry.env.is_empty()
            || !entry.env_file.is_empty()
            || entry.user.is_some()
        {
            return Err(format!(
                "ward {name}: `copies`, `env`, `env_file` and `user` of a service belong in the compose file"
            ));
        }
        for key in keys_of_processes(&entry) {
            tracing::warn!("ward {name}: {key} has no effect on containers; set that in the compose file");
        }
        entry.after.retain(|other| {
            services.iter().any(|it| it.name == *other) || entries.iter().any(|it| it.name == *other)
        });
        entry.engine = Some(engine.clone());
        entries.push(entry);
    }
    Ok(())
}
