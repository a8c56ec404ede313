//! The contents of the files, key by key, as `wardkeep config apply` compares and shows them.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use serde::Serialize;
use serde_json::{Value, json};
use wardkeep_node::Rate;
use wardkeep_proto::v1::{
    self,
    ConfigEffect::{self, Live, Refused, Restarts},
};
use wardkeep_server::config_diff::{Entry, PROXY};

use crate::{
    file::{
        Given, GoodExit, GroupEntry, LaunchEntry, NodeFile, NotifyEntry, OutputEntry, RateEntry,
        ServiceEntry, SupervisorFile, TenantEntry, WardEntry,
    },
    launch::{COMMAND_TIMEOUT, LaunchKind, SOCKET},
    proxy::ProxyFile,
    queues::QueueEntry,
    schedules::ScheduleEntry,
    setting::{Change, Setting, Table},
    values::shown,
};

/// Adds the keys of a table. `effect` leaves out those that belong to another entry.
fn with_settings<T: Table>(
    mut entry: Entry,
    keys: &Value,
    effect: impl Fn(Change) -> Option<ConfigEffect>,
) -> Entry {
    for Setting { key, default, change, .. } in T::settings() {
        if let Some(value) = keys.get(key)
            && let Some(effect) = change.and_then(&effect)
        {
            entry = with_value(entry, key, effect, if value.is_null() { &default } else { value });
        }
    }
    entry
}

/// Adds the keys of a table in which each change applies at once.
fn with_live_keys(entry: Entry, keys: &Value) -> Entry {
    keys.as_object()
        .into_iter()
        .flatten()
        .fold(entry, |entry, (key, value)| with_value(entry, key, Live, value))
}

/// The effect where nothing restarts.
fn live_or_refused(change: Change) -> Option<ConfigEffect> {
    Some(if change == Change::Refused { Refused } else { Live })
}

/// Adds a key, or each key of a table.
fn with_value(entry: Entry, key: &str, effect: ConfigEffect, value: &Value) -> Entry {
    match value {
        Value::Object(table) => table
            .iter()
            .fold(entry, |entry, (name, value)| with_value(entry, &format!("{key}.{name}"), effect, value)),
        Value::Null => entry.key(key, effect, "none"),
        Value::String(text) => entry.key(key, effect, text),
        other => entry.key(key, effect, other.to_string()),
    }
}

fn values(part: &impl Serialize) -> Result<Value, String> {
    serde_json::to_value(part).map_err(|error| error.to_string())
}

fn group(entry: &GroupEntry) -> Result<Entry, String> {
    let removed = "its wards keep running, with the default strategy and limits";
    let shown = Entry::new("group", &entry.name).notes("", "", removed);
    Ok(with_settings::<GroupEntry>(shown, &values(entry)?, live_or_refused))
}

fn ward(entry: &WardEntry) -> Result<Entry, String> {
    let mut keys = values(entry)?;
    keys["command"] = format!("{:?}", entry.command).into();
    // Taken apart, so that a new key does not compile until it is shown here.
    let OutputEntry { lines, bytes, disk } = entry.output;
    let disk = (disk != OutputEntry::default().disk).then(|| format!(", {disk} bytes on disk"));
    keys["output"] = format!("{lines} lines, {bytes} bytes{}", disk.unwrap_or_default()).into();
    let program = entry.program()?;
    let variables = program.variables().map_err(|error| error.to_string())?;
    keys["env"] =
        variables.iter().map(|(name, value)| (name.to_string_lossy(), value.to_string_lossy())).collect();
    // Single quotes around `{port}` change what the program gets.
    for name in program.literal_variables() {
        keys["env"][&name] = format!("'{}'", keys["env"][&name]).into();
    }
    if let Some(signal) = &entry.stop_signal {
        keys["stop_signal"] = format!("SIG{}", signal.strip_prefix("SIG").unwrap_or(signal)).into();
    }
    if let Some(probe) = &entry.probe {
        keys["probe"] = probe.text().into();
    }
    for key in ["serve", "recycle"] {
        if let Value::Object(table) = &mut keys[key] {
            let is_default = |name: &str, value: &Value| {
                value.is_null() || *value == json!([]) || *value == json!(false) && name != "stop_first"
            };
            table.retain(|name, value| !is_default(name, value));
            keys[key] = if table.is_empty() { "true".into() } else { keys[key].to_string().into() };
        }
    }
    let exits = entry.success_exit_status.iter().map(|exit| match exit {
        GoodExit::Status(status) => status.to_string(),
        GoodExit::Signal(name) => name.clone(),
    });
    let exits: Vec<_> = std::iter::once("0".to_owned()).chain(exits).collect();
    keys["success_exit_status"] = exits.join(", ").into();
    if entry.pulse_timeout.is_none() && entry.probe.is_some() && entry.serve.is_none() {
        keys["pulse_timeout"] = "from the probe".into();
    }

    let has_copies = entry.serve.is_some() || entry.is_background();
    let effect = |change| match change {
        Change::Restarts => Some(Restarts),
        Change::RestartsCopies if has_copies => Some(Restarts),
        Change::RestartsCopiesAndNotifying if has_copies || entry.notify => Some(Restarts),
        other => live_or_refused(other),
    };
    let shown = Entry::new("ward", &entry.name).notes("is started", "", "is stopped");
    let shown = with_settings::<WardEntry>(shown, &keys, effect);
    Ok(if has_copies { shown } else { shown.key("copies", Restarts, "not set") })
}

fn launch(entry: &LaunchEntry) -> Result<Entry, String> {
    let how = entry.launch()?.how;
    let LaunchEntry { name, launch, command, container, socket, timeout, env } = entry;
    let program = launch.as_ref().or(command.as_ref());
    let keys = json!({
        "launcher": how.word(),
        "program": program.map_or_else(String::new, |line| format!("{line:?}")),
        "container": container,
        "socket": socket.as_ref().map_or_else(|| SOCKET.into(), |socket| socket.display().to_string()),
        "timeout": shown(timeout.unwrap_or(COMMAND_TIMEOUT)),
        "env": env,
    });
    let added = if how == LaunchKind::Process { "is launched" } else { "is launched if it is not connected" };
    let removed = "keeps running, but is not launched again";
    let shown = Entry::new("node", name).notes(added, "at its next launch", removed);
    Ok(with_live_keys(shown, &keys))
}

fn tenant(entry: &TenantEntry) -> Result<Entry, String> {
    let mut keys = values(entry)?;
    let rate = |entry: &RateEntry| Ok(Rate::try_from(&entry.rate()?)?.to_string());
    let rates: Vec<_> = entry.rates.iter().map(rate).collect::<Result<_, String>>()?;
    keys["rates"] = if rates.is_empty() { Value::Null } else { rates.join(", ").into() };
    Ok(with_settings::<TenantEntry>(Entry::new("tenant", &entry.name), &keys, live_or_refused))
}

/// Stands for a value that must not be shown.
fn hashed(value: &impl Hash) -> String {
    format!("#{:08x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(value) >> 32)
}

fn schedule(entry: &ScheduleEntry) -> Result<Entry, String> {
    let v1::Schedule { name, method, request, cron, time_zone, queue, repeatable, ward } =
        entry.schedule()?;
    let keys = json!({
        "method": method,
        "ward": ward,
        "request": hashed(&request),
        "cron": cron,
        "time_zone": time_zone,
        "queue": queue,
        "repeatable": repeatable,
    });
    let shown = Entry::new("schedule", name).notes("", "", "its last job stays");
    Ok(with_live_keys(shown, &keys))
}

fn notify(entry: &NotifyEntry) -> Result<Entry, String> {
    let mut keys = values(entry)?;
    // Changes go into the history, and the address of a web hook is a secret.
    let program = entry.command.first().map_or("", String::as_str);
    keys["command"] = format!("{program} (arguments {})", hashed(&entry.command)).into();
    Ok(with_live_keys(Entry::new("notify", &entry.name), &keys))
}

fn service(entry: &ServiceEntry) -> Result<Entry, String> {
    let removed = "its settings are as in its program";
    let shown = Entry::new("service", &entry.name).notes("", "", removed);
    Ok(with_settings::<ServiceEntry>(shown, &values(entry)?, live_or_refused))
}

fn queue(entry: &QueueEntry) -> Result<Entry, String> {
    let shown = Entry::new("queue", &entry.name).notes("", "", "what it has set has the default again");
    Ok(with_live_keys(shown, &values(entry)?))
}

impl NodeFile {
    /// Returns all keys of the file with their values. Flags override those in `given`.
    pub fn entries(&self, given: Given<'_>) -> Result<Vec<Entry>, String> {
        if let Some(shown) = &self.shown {
            return shown.entries(given);
        }
        let own = Entry::new("", "").notes("", "restart the node: wardkeep node restart", "");
        let own = with_settings::<Self>(own, &values(self)?, live_or_refused).overriding(given);
        let entries = self.group.iter().map(group).chain(self.wards_here().map(ward));
        std::iter::once(Ok(own)).chain(entries).collect()
    }
}

impl SupervisorFile {
    /// Returns all keys of the file with their values. Flags override those in `given`.
    pub fn entries(&self, given: Given<'_>) -> Result<Vec<Entry>, String> {
        let keys = values(self)?;
        let own = [
            (Change::Refused, Entry::new("", "").notes("", "restart the supervisor", "")),
            (Change::Live, Entry::new("", "timings")),
            (
                Change::ForNewSessions,
                Entry::new("", "sessions").notes("", "for nodes that connect from now on", ""),
            ),
        ];
        let own =
            own.into_iter().map(|(part, entry)| {
                with_settings::<Self>(entry, &keys, |change| {
                    if change == part { live_or_refused(change) } else { None }
                })
            });
        let entries = self.group.iter().map(group).chain(self.node.iter().map(launch));
        let limits = self.tenant.iter().map(tenant).chain(self.service.iter().map(service));
        let limits = limits.chain(self.queue.iter().map(queue)).chain(self.schedule.iter().map(schedule));
        let entries = entries.chain(limits).chain(self.notify.iter().map(notify));
        own.map(|entry| Ok(entry.overriding(given))).chain(entries).collect()
    }
}

impl ProxyFile {
    /// Returns the keys under `[proxy]` with their values. Flags override those in `given`.
    pub(crate) fn entry(&self, given: Given<'_>) -> Result<Entry, String> {
        let keys = values(self)?;
        let mut entry = Entry::new("", PROXY).overriding(given.iter().map(|key| format!("proxy.{key}")));
        for Setting { key, default, .. } in Self::settings() {
            let value = keys.get(key).filter(|it| !it.is_null()).unwrap_or(&default);
            entry = with_value(entry, &format!("proxy.{key}"), Live, value);
        }
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_server::config_diff::{diff, sentence};

    use super::*;
    use crate::file::{NodeFile, SupervisorFile};

    fn node(text: &str) -> Vec<Entry> {
        toml::from_str::<NodeFile>(text).unwrap().entries(&[]).unwrap()
    }

    fn changes(before: &str, after: &str) -> Vec<String> {
        diff(&node(before), &node(after)).iter().map(sentence).collect()
    }

    const WARD: &str = "[[ward]]\nname = \"w\"\ncommand = [\"x\"]\n";

    #[test]
    fn each_key_says_what_a_change_does() {
        fn check<T: Table + Serialize + serde::de::DeserializeOwned>(text: &str) {
            let keys = values(&toml::from_str::<T>(text).unwrap()).unwrap();
            for setting in T::settings().iter().filter(|it| keys.get(it.key).is_some()) {
                assert!(setting.change.is_some(), "{}", setting.key);
            }
        }
        check::<NodeFile>("");
        check::<SupervisorFile>("");
        check::<GroupEntry>("name = 'g'");
        check::<TenantEntry>("name = 't'");
        check::<ServiceEntry>("name = 's'");
        check::<WardEntry>("name = 'w'\ncommand = 'x'");
    }

    #[test]
    fn writing_down_a_default_or_writing_a_value_differently_is_not_a_change() {
        let defaults = "grace = \"5000ms\"\nstop_signal = \"TERM\"\nrestart = \"permanent\"\n\
            output = { lines = 1000, bytes = 262144 }\n[ward.env]\n";
        assert_eq!(changes(WARD, &format!("{WARD}{defaults}")), [""; 0]);
        let group = "[[group]]\nname = \"g\"\n";
        let defaults =
            "strategy = \"one_for_one\"\nintensity = 5\nperiod = \"30s\"\nauto_shutdown = \"never\"\n";
        assert_eq!(changes(group, &format!("{group}{defaults}")), [""; 0]);
    }

    #[test]
    fn the_keys_of_a_proxy_are_compared_by_their_values() {
        let changes = |before: &str, after: &str| {
            let entry = |text| [toml::from_str::<ProxyFile>(text).unwrap().entry(&[]).unwrap()];
            Vec::from_iter(diff(&entry(before), &entry(after)).iter().map(sentence))
        };
        let defaults = "policy = 'hedged'\nsticky = false\nmax_wait = '30000ms'\nsafe = []";
        assert_eq!(changes("", defaults), [""; 0]);
        assert_eq!(changes("safe = 'a, b'", "safe = ['a', 'b']"), [""; 0]);
        assert_eq!(changes("", "policy = 'all'"), ["proxy.policy hedged -> all"]);
        assert_eq!(changes("", "trusted_proxies = []"), ["proxy.trusted_proxies none -> []"]);
        assert_eq!(changes("", "[[method]]\nname = 'a.B/C'").len(), 1);
    }

    #[test]
    fn changing_the_program_restarts_it_and_changing_its_supervision_does_not() {
        for (key, listed) in [
            ("grace = \"10s\"", "ward w: grace 5s -> 10s"),
            ("restart = \"transient\"", "ward w: restart permanent -> transient"),
            ("group = \"g\"", "ward w: group none -> g"),
            ("start_timeout = \"3s\"", "ward w: start_timeout none -> 3s"),
            ("pulse_timeout = \"3s\"", "ward w: pulse_timeout none -> 3s"),
            ("output = { lines = 7 }", "ward w: output 1000 lines, 262144 bytes -> 7 lines, 262144 bytes"),
            ("dir = \"/tmp\"", "ward w: dir the node's -> /tmp (restarts)"),
            ("notify = true", "ward w: notify false -> true (restarts)"),
            ("env = { A = \"hush\" }", "ward w: env.A is new (restarts)"),
            ("stop_signal = \"INT\"", "ward w: stop_signal SIGTERM -> SIGINT (restarts)"),
            ("stop_to = \"program\"", "ward w: stop_to group -> program (restarts)"),
            (
                "success_exit_status = [143, \"TERM\"]",
                "ward w: success_exit_status 0 -> 0, 143, TERM (restarts)",
            ),
        ] {
            assert_eq!(changes(WARD, &format!("{WARD}{key}\n")), [listed], "{key}");
        }
        let notifies = format!("{WARD}notify = true\n");
        let listed = changes(&notifies, &format!("{notifies}pulse_timeout = \"3s\"\n"));
        assert_eq!(
            listed,
            ["ward w: pulse_timeout none -> 3s (restarts)"],
            "the program gets it in its environment"
        );
    }

    #[test]
    fn changes_to_the_node_itself_are_refused_unless_a_flag_overrides_them() {
        let listed = changes("", "name = \"n\"\nlabels = { a = \"b\" }\n");
        assert_eq!(
            listed,
            [
                "labels.a not set -> b (restart the node: wardkeep node restart)",
                "name the machine's -> n (restart the node: wardkeep node restart)"
            ]
        );
        let given = |text: &str| toml::from_str::<NodeFile>(text).unwrap().entries(&["name"]).unwrap();
        let changes = diff(&given(""), &given("name = \"n\""));
        assert!(
            matches!(&changes[..], [it] if it.overridden && it.effect() == ConfigEffect::Live),
            "{changes:?}"
        );
    }

    #[test]
    fn changes_to_a_supervisors_file_say_what_they_cause() {
        let file = |text: &str| toml::from_str::<SupervisorFile>(text).unwrap().entries(&[]).unwrap();
        let before = "[[node]]\nname = \"a\"\nlaunch = [\"x\"]\n[[node]]\nname = \"b\"\nlaunch = [\"x\"]\n";
        let after = "pulse_interval = \"1s\"\nrelaunch_after = \"1m\"\nmandate_grace = \"5s\"\n\
            [history]\nmax_bytes = \"1GiB\"\n[[group]]\nname = \"g\"\n\
            [[node]]\nname = \"a\"\ncommand = [\"y\"]\n[[node]]\nname = \"c\"\ncommand = [\"y\"]\n";
        let listed: Vec<_> = diff(&file(before), &file(after)).iter().map(sentence).collect();
        assert_eq!(
            listed,
            [
                "pulse_interval 500ms -> 1s (restart the supervisor)",
                "history.max_bytes 268435456 -> 1073741824",
                "relaunch_after 15s -> 1m",
                "mandate_grace 2s -> 5s (for nodes that connect from now on)",
                "+ group g",
                "node a: launcher process -> command (at its next launch)",
                "node a: program [\"x\"] -> [\"y\"] (at its next launch)",
                "+ node c (is launched if it is not connected)",
                "- node b (keeps running, but is not launched again)",
            ]
        );
    }
}
