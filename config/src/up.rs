//! The file of `wardkeep up`: that of a node, with the files of a supervisor and a proxy as two tables in it.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use toml::{
    Spanned,
    de::{DeTable, Deserializer, ValueDeserializer},
};
use wardkeep_node::{NodeConfig, Program, Restart};
use wardkeep_proto::{
    machine_name,
    patterns::ANY_SERVICE,
    protocol::http,
    v1::{self, ConfigEffect},
};
use wardkeep_server::config_diff::Entry;

use crate::{
    NodeFile, SupervisorFile,
    containers::{self, Labelled, Services},
    convert::Invalid,
    explain,
    file::{SupervisorConfig, WardEntry},
    input, interpolate, line, located,
    proxy::{Protocol, ProxyFile},
    warn_of_env_files, warn_of_values,
};

/// Its name in the folder of a project.
pub const FILE: &str = "wardkeep.toml";

/// The node of the first machine. Not the name of the machine: that changes with each container, and is the default of the next node.
const FIRST_NODE: &str = "main";

/// What a `wardkeep up` is in its fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Machine {
    /// It has no TLS, so there are no others.
    #[default]
    Alone,
    /// Others can join it.
    First,
    /// With the name of its node.
    Joined(String),
}

impl Machine {
    /// The name of its node. `name` in the file is that of the first machine.
    pub fn node(&self, file: &NodeFile) -> String {
        match self {
            Self::Alone | Self::First => {
                file.name.as_deref().unwrap_or(FIRST_NODE).replace("{hostname}", machine_name())
            }
            Self::Joined(name) => name.clone(),
        }
    }
}

/// Where the settings come from. `config apply` and `deploy` read them again.
#[derive(Clone, Debug, Default)]
pub struct Source {
    pub file: Option<PathBuf>,
    /// The same by the name of the working folder, which may be a link.
    pub named_file: Option<PathBuf>,
    /// The keys of a ward that takes the place of those in the file.
    pub ward: Option<toml::Table>,
    /// Further wards, with `--docker`.
    pub services: Option<Services>,
    /// Patterns for all wards that serve.
    pub safe: Vec<String>,
    pub idempotent: Vec<String>,
    pub once: Vec<String>,
    /// What the entrance speaks, if a flag says that.
    pub protocol: Option<Protocol>,
    /// Keys of the node and of `[supervisor]` that flags set.
    pub given: Vec<&'static str>,
    /// The same for `[proxy]`.
    pub given_for_proxy: Vec<&'static str>,
}

/// The settings of the three daemons.
pub struct Settings {
    pub node: (NodeFile, NodeConfig),
    pub supervisor: (SupervisorFile, SupervisorConfig),
    pub proxy: ProxyFile,
}

impl Source {
    /// # Errors
    /// Fails with one line: the file, the line number if there is one, and what is wrong.
    pub fn read(&self) -> Result<Settings, String> {
        self.read_for(&Machine::Alone)
    }

    /// The same for one of several machines.
    pub fn read_for(&self, machine: &Machine) -> Result<Settings, String> {
        let text = self.file.as_deref().map(input::file).transpose()?.unwrap_or_default();
        // Relative paths would still lead to the old folder, so the new file cannot be applied.
        if let Some((file, named)) = self.file.as_ref().zip(self.named_file.as_ref())
            && named.canonicalize().ok() != file.canonicalize().ok()
            && input::file(named).is_ok_and(|new| new != text)
        {
            return Err(format!(
                "a link has moved, and {} differs from {}, with which `up` has started; restart `up` to use it",
                named.display(),
                file.display()
            ));
        }
        self.parse_for(machine, &text, &text)
    }

    /// `[proxy]` comes from `proxy_text`. That is an earlier text of the file if a change to that table has failed.
    pub fn parse(&self, text: &str, proxy_text: &str) -> Result<Settings, String> {
        self.parse_for(&Machine::Alone, text, proxy_text)
    }

    /// The same for one of several machines.
    pub fn parse_for(&self, machine: &Machine, text: &str, proxy_text: &str) -> Result<Settings, String> {
        let path = self.file.as_deref().unwrap_or(Path::new(FILE));
        let at_line = |wrong: String| format!("{}:{wrong}", path.display());
        let parse = |text| DeTable::parse(text).map_err(|error| at_line(explain(text, &error)));
        let mut table = parse(text)?;
        table.get_mut().remove("proxy");
        let supervisor: SupervisorFile = take(text, &mut table, "supervisor").map_err(at_line)?;
        let mut proxy: ProxyFile = take(proxy_text, &mut parse(proxy_text)?, "proxy").map_err(at_line)?;
        let of_proxy = proxy.entry(&self.given_for_proxy)?;
        if proxy.directory.is_some() {
            return Err(format!(
                "{}: [proxy] uses the supervisor of `up`; remove `directory`",
                path.display()
            ));
        }
        if self.services.is_some() {
            containers::allow_no_command(table.get_mut());
        }
        let mut node =
            interpolate::node_table(text, table, &|name| std::env::var(name).ok()).map_err(at_line)?;
        self.add_flags(&mut node, &self.services.as_ref().map(|list| (list.0)()).unwrap_or_default())?;
        if self.services.is_some() {
            if node.insecure || supervisor.insecure || proxy.insecure {
                let why = "whoever can change wardkeep could use the engine's socket, and is root";
                return Err(format!("{}: remove `insecure`: {why}", path.display()));
            }
            proxy.has_labelled_ports = true;
        }
        run_by_schedules(&mut node, &supervisor)
            .map_err(|wrong| located(path, text, Some("supervisor"), &wrong))?;
        node.place_on(&machine.node(&node));
        let of_node = node.configuration(&self.given).map_err(|wrong| match self.ward {
            Some(_) if wrong.entry.is_some_and(|(kind, _)| kind == "ward") => wrong.to_string(),
            _ => located(path, text, None, &wrong),
        })?;
        proxy.protocol = self.protocol.or(proxy.protocol);
        assign_http_wards(&node.ward, &mut proxy).map_err(|wrong| format!("{}: {wrong}", path.display()))?;
        let serving = node.ward.iter().filter(|it| it.serve.is_some() && it.engine.is_none());
        let served =
            Vec::from_iter(serving.filter(|it| !it.is_http() || proxy.own_http_wards.contains(&it.name)));
        if proxy.services.is_empty() && !proxy.is_http() {
            proxy.unnamed_wards = served.iter().map(|it| it.name.clone()).collect();
        }

        let mut given = self.given.clone();
        if supervisor.data_dir.is_none() && supervisor.store.is_none() {
            // `up` keeps the data in the project's folder.
            given.push("data_dir");
        }
        let of_supervisor = supervisor.configuration(&given);
        let mut of_supervisor =
            of_supervisor.map_err(|wrong| located(path, text, Some("supervisor"), &wrong))?;
        of_supervisor.entries.push(of_proxy);
        let may_have_others = *machine != Machine::Alone || supervisor.store_secret_file.is_some();
        add_rules_of_fleet(&mut of_supervisor, may_have_others, &node, &proxy);
        warn_of_values(path, text);
        warn_of_env_files(&node)?;
        Ok(Settings { node: (node, of_node), supervisor: (supervisor, of_supervisor), proxy })
    }

    fn add_flags(&self, file: &mut NodeFile, services: &[Labelled]) -> Result<(), String> {
        if let Some(keys) = &self.ward {
            let ward: WardEntry = keys.clone().try_into().map_err(|error| error.message().to_owned())?;
            file.ward = vec![ward];
        }
        if self.services.is_some() {
            containers::add(&mut file.ward, services)?;
        }
        let serving = file.ward.iter_mut().filter(|ward| ward.serve.is_some() && !ward.is_only_watched());
        let (mut of_http, mut serving): (Vec<_>, Vec<_>) = serving.partition(|ward| ward.is_http());
        if of_http.is_empty() && !self.once.is_empty() {
            return Err("--once is for HTTP; add --protocol http, or remove it".to_owned());
        }
        if serving.is_empty() && !of_http.is_empty() && !self.idempotent.is_empty() {
            return Err("--idempotent is for gRPC; for HTTP, name paths with --safe or --once".to_owned());
        }
        let has_grpc = !serving.is_empty();
        let is_path = |pattern: &String| !of_http.is_empty() && (!has_grpc || pattern.starts_with('/'));
        let (paths, methods): (Vec<_>, Vec<_>) = self.safe.iter().cloned().partition(is_path);
        for ward in &mut of_http {
            ward.once.extend(self.once.iter().cloned());
            ward.safe.extend(paths.iter().cloned());
        }
        for ward in &mut serving {
            ward.safe.extend(methods.iter().cloned());
            ward.idempotent.extend(self.idempotent.iter().cloned());
        }
        // The only gRPC ward needs no reflection: it gets all calls.
        if let [WardEntry { serve: Some(serve), .. }] = &mut serving[..]
            && serve.services.is_empty()
        {
            serve.services.push(ANY_SERVICE.to_owned());
        }
        file.shown.as_deref_mut().map_or(Ok(()), |shown| self.add_flags(shown, services))
    }
}

/// A ward that a schedule names does not start with its node, and is not restarted when it ends.
fn run_by_schedules(node: &mut NodeFile, supervisor: &SupervisorFile) -> Result<(), Invalid> {
    for (place, schedule) in supervisor.schedule.iter().enumerate() {
        let Some(name) = &schedule.ward else { continue };
        let wrong = |what| Invalid {
            entry: Some(("schedule", place)),
            what: format!("schedule {}: {what}", schedule.name),
        };
        let ward = node.ward.iter_mut().find(|it| it.name == *name);
        let ward =
            ward.ok_or_else(|| wrong(format!("ward is {name:.40?}, but no [[ward]] has that name")))?;
        if ward.serve.is_some() || ward.copies.is_some() {
            return Err(wrong(format!("ward {name} has `serve` or `copies`; name one that runs once")));
        }

        ward.manual_start = true;
        if ward.restart == Restart::Permanent {
            ward.restart = Restart::Temporary;
        }
    }
    node.shown.as_deref_mut().map_or(Ok(()), |shown| run_by_schedules(shown, supervisor))
}

/// The program of one ward, and the service that it is released with. It needs nothing of what other wards name.
///
/// # Errors
/// Fails with one line, also if the file has no such ward.
pub fn program_of(
    path: &Path,
    ward: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<(Program, Option<String>), String> {
    let text = input::file(path)?;
    let at_line = |wrong: String| format!("{}:{wrong}", path.display());
    let mut table = DeTable::parse(&text).map_err(|error| at_line(explain(&text, &error)))?;
    table.get_mut().remove("proxy");
    table.get_mut().remove("supervisor");
    let node = interpolate::node_table(&text, table, variable).map_err(at_line)?;

    let Some(entry) = node.ward.iter().find(|it| it.name == ward) else {
        let names = Vec::from_iter(node.ward.iter().map(|it| it.name.as_str())).join(", ");
        return Err(format!("{} has no ward {ward:?}; it has {names}", path.display()));
    };
    // A migration belongs to the service that waits for it.
    let waits_for_it = |it: &&WardEntry| it.serve.is_some() && it.after.contains(&entry.name);
    let waiting = node.ward.iter().find(waits_for_it).map(|it| it.name.clone());
    let service = if entry.restart == Restart::Permanent { None } else { waiting };
    Ok((entry.program()?, entry.release_with.clone().or(service)))
}

/// Tells the supervisor where wards are to run, and what the entrances of other machines may serve.
fn add_rules_of_fleet(
    config: &mut SupervisorConfig,
    may_have_others: bool,
    node: &NodeFile,
    proxy: &ProxyFile,
) {
    let mut entry = Entry::new("", "fleet");
    config.limits.placements = node.placements();
    for v1::Placement { ward, nodes } in &config.limits.placements {
        entry = entry.key(format!("nodes of {ward}"), ConfigEffect::Live, nodes.join(", "));
    }
    if may_have_others {
        let is_http_ward = |name: &&String| proxy.own_http_wards.contains(name);
        let of_grpc = proxy.services.iter().filter(|name| !proxy.is_http() && !is_http_ward(name)).cloned();
        let of_http = if proxy.is_http() && !proxy.services.is_empty() {
            &proxy.services
        } else {
            &proxy.own_http_wards
        };
        let names = of_http.iter().map(|ward| http::service(ward)).chain(of_grpc).collect();
        let all_grpc = !proxy.is_http() && proxy.services.is_empty();
        config.limits.public_services = Some(v1::PublicServices { names, all_grpc });
        // `[proxy]` has an entry of its own, but a ward can become public by its `hosts`.
        entry = entry.key("public HTTP wards", ConfigEffect::Live, format!("[{}]", of_http.join(", ")));
    }
    config.entries.push(entry);
}

/// Chooses the HTTP wards that the entrance serves: those in `services`, or else those with `hosts`, or else the only one.
fn assign_http_wards(wards: &[WardEntry], proxy: &mut ProxyFile) -> Result<(), String> {
    let of_http = Vec::from_iter(wards.iter().filter(|ward| ward.is_http() && ward.engine.is_none()));
    if of_http.is_empty() || proxy.protocol == Some(Protocol::Grpc) {
        return Ok(());
    }
    let is_assigned = |ward: &&&WardEntry| match proxy.services[..] {
        [] => !ward.hosts.is_empty() || of_http.len() == 1,
        _ => proxy.services.contains(&ward.name),
    };
    let assigned = Vec::from_iter(of_http.iter().filter(is_assigned));
    if assigned.is_empty() && proxy.services.is_empty() {
        let first = &of_http[0].name;
        return Err(format!(
            "several wards serve HTTP; name the public one under [proxy], as in services = [{first:?}], or give each public one `hosts`"
        ));
    }
    if let [one, other, ..] = Vec::from_iter(assigned.iter().filter(|ward| ward.hosts.is_empty()))[..] {
        return Err(format!(
            "the entrance cannot tell {} from {}; give one of them `hosts`",
            one.name, other.name
        ));
    }
    let is_unknown = |name: &&String| !name.contains('.') && !of_http.iter().any(|ward| ward.name == **name);
    let has_grpc = wards.iter().any(|ward| ward.serve.is_some() && !ward.is_http());
    if let Some(name) = proxy.services.iter().find(is_unknown).filter(|_| assigned.is_empty() && !has_grpc) {
        return Err(format!(
            "[proxy] services has {name:?}, but no ward has that name; write services = [{:?}]",
            of_http[0].name
        ));
    }
    for (at, one) in assigned.iter().enumerate() {
        let shared = |other: &WardEntry| {
            one.hosts.iter().find(|host| other.hosts.iter().any(|it| it.eq_ignore_ascii_case(host)))
        };
        if let Some((other, host)) = assigned[..at].iter().find_map(|other| Some((other, shared(other)?))) {
            return Err(format!(
                "{} and {} both have the host {host}; remove it from one",
                other.name, one.name
            ));
        }
    }
    proxy.own_http_wards = assigned.iter().map(|ward| ward.name.clone()).collect();
    if !has_grpc && proxy.members.is_empty() && proxy.services.len() <= assigned.len() {
        proxy.protocol = Some(Protocol::Http);
    }
    Ok(())
}

/// Removes a table from a file, and reads it. The error is the line number and what is wrong.
fn take<T: DeserializeOwned>(text: &str, file: &mut Spanned<DeTable<'_>>, name: &str) -> Result<T, String> {
    let read = match file.get_mut().remove(name) {
        Some(value) if value.get_ref().is_table() => T::deserialize(ValueDeserializer::from(value)),
        Some(value) => {
            let line = line(text, value.span().start);
            return Err(format!(
                "{line}: `up` runs a {name} itself; put its settings under [{name}], or use `wardkeep serve node`"
            ));
        }
        None => T::deserialize(Deserializer::from(Spanned::new(0..0, DeTable::new()))),
    };
    read.map_err(|error| explain(text, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WARD: &str = "[[ward]]\nname = 'a'\ncommand = 'a'\nserve = true\n";

    fn read(text: &str, source: Source) -> Result<Settings, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let read = Source { file: Some(file.path().to_owned()), ..source }.read();
        read.map_err(|wrong| wrong.replace(file.path().to_str().unwrap(), "FILE"))
    }

    #[test]
    fn each_part_has_its_keys_and_flags_add_to_the_wards() {
        let text = format!(
            "zone = 'z'\n{WARD}safe = 'Get*, List*'\n[proxy]\nlisten = 'p:1'\n[[supervisor.queue]]\nname = 'q'"
        );
        let Settings { node: (node, _), supervisor, proxy } =
            read(&text, Source { safe: vec!["Find".into()], ..Source::default() }).unwrap();
        assert_eq!(
            (node.zone.unwrap(), proxy.listen.unwrap(), supervisor.0.queue.len()),
            ("z".into(), "p:1".into(), 1)
        );
        assert_eq!(node.ward[0].safe, ["Get*", "List*", "Find"]);
        assert_eq!(node.ward[0].serve.as_ref().unwrap().services, [ANY_SERVICE]);
    }

    #[test]
    fn a_schedule_needs_no_data_dir() {
        let schedule =
            "[[supervisor.schedule]]\nname = 'tidy'\ncron = '0 3 * * *'\nmethod = 'shop.Cart/Tidy'";
        let settings = read(schedule, Source::default()).unwrap();
        assert_eq!(settings.supervisor.1.limits.schedules.len(), 1);
    }

    #[test]
    fn an_error_has_its_line_in_the_whole_file() {
        for (more, expected) in [
            ("[proxy]\nlissen = 'a:1'", "FILE:6: unknown field `lissen`; did you mean `listen`?"),
            ("[supervisor]\n\n[[supervisor.queue]]\nname = 'q'\ntries = 0", "FILE:9: queue q: tries must be"),
            ("safe = ['Get?']", "FILE:5: ward a: safe: \"Get?\" is not a pattern"),
        ] {
            let wrong = read(&format!("{WARD}{more}"), Source::default()).err().unwrap();
            assert!(wrong.starts_with(expected), "{wrong}");
        }
        let wrong = read("supervisor = 'http://a:1'", Source::default()).err().unwrap();
        assert!(wrong.starts_with("FILE:1: `up` runs a supervisor itself"), "{wrong}");
    }
}
