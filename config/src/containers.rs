//! The wards of `up --docker`: what the labels of a compose service say, together with its entry in the file.

use std::{collections::BTreeMap, fmt, sync::Arc};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};
use wardkeep_node::containers::Engine;
use wardkeep_server::wire::check_name;

use super::{
    file::{ServeEntry, StopTo, WardEntry},
    proxy::Protocol,
    setting::{Setting, Table},
};

/// The command of an entry that has none, because it is about a service.
const NO_COMMAND: &str = "the-containers-of-a-service";

/// Each label's name begins with it.
pub const PREFIX: &str = "wardkeep.";

/// What the labels of a service say about its ward.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Keys {
    /// `None`: it is only watched.
    pub protocol: Option<Protocol>,
    pub after: Vec<String>,
    /// The texts of those [labels](label_names) that it has.
    pub labels: BTreeMap<&'static str, String>,
}

/// The keys of a ward that labels can set.
pub fn label_names() -> Vec<&'static str> {
    let of_ward = WardEntry::settings().into_iter().filter_map(|it| it.label.and(Some(it.key)));
    let of_serve = ServeEntry::settings().into_iter().filter_map(|it| it.label.and(Some(it.key)));
    of_ward.chain(of_serve).collect()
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

impl Keys {
    /// Says in one line what cannot work.
    pub fn check(&self, service: &str) -> Result<(), String> {
        let entry = self.entry(service, None)?;
        let checked = entry.check_release_with(&[]).and_then(|()| entry.ward());
        checked.map(drop).map_err(|why| why.trim_start_matches(&format!("ward {service}: ")).to_owned())
    }

    fn entry(&self, name: &str, of_file: Option<WardEntry>) -> Result<WardEntry, String> {
        let mut entry = match of_file {
            Some(entry) => entry,
            None => toml::toml! { name = name command = NO_COMMAND }
                .try_into()
                .map_err(|error| error.message().to_owned())?,
        };
        // So that `config apply` sees it if a service that was only watched gets calls.
        entry.command =
            vec![name.to_owned(), if self.protocol.is_some() { "serves" } else { "is watched" }.to_owned()];
        entry.after.retain(|other| !self.after.contains(other));
        entry.after.extend_from_slice(&self.after);
        self.add_labels_to(&mut entry)?;

        let serve = entry.serve.get_or_insert_default();
        serve.protocol = self.protocol;
        self.add_labels_to(serve)?;
        Ok(entry)
    }

    fn add_labels_to<T: Table>(&self, table: &mut T) -> Result<(), String> {
        for Setting { key, label, .. } in T::settings() {
            if let Some((read, text)) = label.zip(self.labels.get(key)) {
                read(table, text).map_err(|why| format!("{PREFIX}{key} {why}"))?;
            }
        }
        Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_add_to_the_lists_of_the_file_and_replace_its_other_keys() {
        let of_file =
            "name = 'web'\ncommand = 'x'\nonce = '/pay/*'\nserve = { workers = 2, stop_first = true }";
        let labels = [("once", "/login/*, /reset/*"), ("sticky", "True"), ("stop_first", "false")];
        let labels = labels.map(|(name, text)| (name, text.to_owned())).into();
        let keys = Keys { protocol: Some(Protocol::Http), after: Vec::new(), labels };

        let entry = keys.entry("web", Some(toml::from_str(of_file).unwrap())).unwrap();
        assert_eq!(entry.once, ["/pay/*", "/login/*", "/reset/*"]);
        assert!(entry.sticky);
        let serve = entry.serve.unwrap();
        assert_eq!((serve.workers.map(u16::from), serve.stop_first), (Some(2), Some(false)));
    }
}
