//! Reads the configuration files of nodes and supervisors. Errors have one line: file, line number, what is
//! wrong and, where possible, what to write instead.
//!
//! This crate is an internal part of `wardkeep` and changes with it. Do not depend on it directly.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "it is public only for our own crates")]

pub mod changed_defaults;
pub mod containers;
pub mod convert;
mod entries;
pub mod file;
pub mod input;
mod interpolate;
pub mod label;
pub mod launch;
mod placement;
pub mod procfile;
mod program;
pub mod protobuf;
pub mod proxy;
pub mod queues;
pub mod schedules;
pub mod schema;
mod setting;
pub mod up;
mod value_schemas;
mod values;

use std::{ops::Range, path::Path};

pub use file::{NodeFile, SupervisorFile};
use serde::de::DeserializeOwned;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};
use wardkeep_node::NodeConfig;
use wardkeep_proto::machine_name;
use wardkeep_report::format::capital_m;
use wardkeep_server::log_queue;

use crate::{convert::Invalid, file::Given};

/// Reads a file into its entries, without checking what they mean.
///
/// # Errors
/// Fails with one line: the file, the line number, what is wrong, and the nearest existing key if one is
/// misspelled.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    load(path, &input::file(path)?, parse, |_| Ok(())).map(|(file, ())| file)
}

/// Reads a node's file, and converts it to a configuration. Keys in `given` are not checked, because
/// something else sets them.
///
/// # Errors
/// Fails with one line: the file, the line number if there is one, and what is wrong.
pub fn node(path: &Path, given: Given<'_>) -> Result<(NodeFile, NodeConfig), String> {
    node_in(path, &input::file(path)?, given)
}

/// The same for a file whose text has been read already.
pub fn node_in(path: &Path, text: &str, given: Given<'_>) -> Result<(NodeFile, NodeConfig), String> {
    node_named(path, text, given, &|file| {
        file.name.as_deref().unwrap_or("{hostname}").replace("{hostname}", machine_name())
    })
}

/// The same for a node whose name may come from elsewhere. The name decides which wards it runs.
pub fn node_named(
    path: &Path,
    text: &str,
    given: Given<'_>,
    name: &dyn Fn(&NodeFile) -> String,
) -> Result<(NodeFile, NodeConfig), String> {
    let parse = |text: &str| {
        let mut file = interpolate::node_file(text, &|name| std::env::var(name).ok())?;
        file.place_on(&name(&file));
        Ok(file)
    };
    let (file, configuration) = load(path, text, parse, |file: &NodeFile| file.configuration(given))?;
    warn_of_env_files(&file)?;
    Ok((file, configuration))
}

fn warn_of_env_files(file: &NodeFile) -> Result<(), String> {
    for ward in file.wards_here() {
        for warning in ward.program()?.env_file_warnings() {
            warn(&format!("ward {}: env_file: {warning}", ward.name));
        }
    }
    Ok(())
}

/// Reads a supervisor's file, and converts it to a configuration.
///
/// # Errors
/// As [`node`].
pub fn supervisor(path: &Path, given: Given<'_>) -> Result<(SupervisorFile, file::SupervisorConfig), String> {
    load(path, &input::file(path)?, parse, |file: &SupervisorFile| file.configuration(given))
}

fn parse<F: DeserializeOwned>(text: &str) -> Result<F, String> {
    toml::from_str(text).map_err(|error| explain(text, &error))
}

fn load<F, C>(
    path: &Path,
    text: &str,
    parse: impl FnOnce(&str) -> Result<F, String>,
    convert: impl FnOnce(&F) -> Result<C, Invalid>,
) -> Result<(F, C), String> {
    let shown = path.display();
    let file = parse(text).map_err(|wrong| format!("{shown}:{wrong}"))?;
    let converted = convert(&file).map_err(|wrong| located(path, text, None, &wrong))?;
    warn_of_values(path, text);
    Ok((file, converted))
}

/// An error with its file and line. `section` is the table that it is about, unless that is the whole file.
fn located(path: &Path, text: &str, section: Option<&str>, wrong: &Invalid) -> String {
    match find(text, section, wrong) {
        Some(start) => format!("{}:{}: {wrong}", path.display(), line(text, start)),
        None => format!("{}: {wrong}", path.display()),
    }
}

/// Warns of values that may not mean what the user thinks.
fn warn_of_values(path: &Path, text: &str) {
    let shown = path.display();
    let free = [
        "name",
        "command",
        "launch",
        "env",
        "labels",
        "memory",
        "bytes",
        "max_bytes",
        "max_memory",
        "disk",
        "request",
        "safe",
        "idempotent",
    ];
    for (key, span) in
        keys(text).into_iter().filter(|(key, _)| !key.split('.').any(|key| free.contains(&key)))
    {
        let value = text[span.clone()].trim_matches(['"', '\'']);
        let hint = if key == "cron" { schedules::unlike_vixie_cron(value) } else { capital_m(value) };
        if let Some(hint) = hint {
            warn(&format!("{shown}:{}: {key}: {hint}", line(text, span.start)));
        }
    }
}

/// A daemon reads its file before it has a log.
fn warn(text: &str) {
    if tracing::dispatcher::has_been_set() {
        tracing::warn!("{text}")
    } else {
        log_queue::write(format!("wardkeep: {text}\n").as_bytes())
    }
}

/// Each key whose value is no table, such as `output.lines`, and where that value is. Keys of a `[[ward]]` or another
/// entry are named without it.
fn keys(text: &str) -> Vec<(String, Range<usize>)> {
    fn add(path: &str, table: &DeTable<'_>, all: &mut Vec<(String, Range<usize>)>) {
        for (key, value) in table {
            let key = format!("{path}{}", key.get_ref());
            match value.get_ref() {
                DeValue::Table(inner) => add(&format!("{key}."), inner, all),
                DeValue::Array(items) if items.iter().all(|item| item.get_ref().is_table()) => {
                    items
                        .iter()
                        .filter_map(|item| item.get_ref().as_table())
                        .for_each(|it| add(path, it, all));
                }
                _ => all.push((key, value.span())),
            }
        }
    }
    let mut all = Vec::new();
    DeTable::parse(text).iter().for_each(|file| add("", file.get_ref(), &mut all));
    all
}

/// Finds where the wrong key begins, or else the entry that is wrong.
fn find(text: &str, section: Option<&str>, wrong: &Invalid) -> Option<usize> {
    let whole = DeTable::parse(text).ok()?.into_inner();
    let file = section.map_or(Some(&whole), |name| whole.get(name)?.get_ref().as_table())?;
    let entry = wrong.entry.and_then(|(kind, place)| file.get(kind)?.get_ref().get(place));
    let (keys, what) = match entry {
        Some(entry) => {
            (entry.get_ref().as_table()?, wrong.what.split_once(": ").map_or("", |(_, what)| what))
        }
        None => (file, wrong.what.as_str()),
    };
    let key = what.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
    let key = keys.get_key_value(key).map(|(key, _)| key.span());
    key.or(entry.map(Spanned::span)).map(|span| span.start)
}

fn line(text: &str, at: usize) -> usize {
    1 + text[..at.min(text.len())].matches('\n').count()
}

fn explain(text: &str, error: &toml::de::Error) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let (line, mut message) = (line(text, at), error.message().trim().replace('\n', " "));
    if message.starts_with("invalid ")
        && let Some((key, _)) = keys(text).into_iter().find(|(_, span)| span.contains(&at))
    {
        message = format!("{}: {message}", key.escape_debug());
    }
    let is_of_ward = message.contains("`serve`");
    if let Some(key) = ["proto", "proto_path", "descriptors", "services", "port"]
        .into_iter()
        .find(|key| is_of_ward && message.starts_with(&format!("unknown field `{key}`")))
    {
        return format!("{line}: `{key}` belongs in `serve`; write serve = {{ {key} = ... }}");
    }
    match nearest_key(&message) {
        Some(key) => {
            let message = message.split(", expected").next().unwrap_or(&message);
            format!("{line}: {message}; did you mean `{key}`?")
        }
        None => format!("{line}: {message}"),
    }
}

/// Finds the known key nearest to a misspelled one. serde's message is "unknown field `a`, expected one of
/// `b`, `c`".
fn nearest_key(message: &str) -> Option<&str> {
    let mut quoted = message.strip_prefix("unknown ")?.split('`').skip(1).step_by(2);
    let wrong = quoted.next()?;
    quoted
        .map(|key| (strsim::damerau_levenshtein(wrong, key), key))
        .min()
        .filter(|(distance, key)| *distance <= 1 + key.len() / 3)
        .map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use std::{fs, time::Duration};

    use wardkeep_steward::AutoShutdown;

    use super::*;
    use crate::{
        convert::groups,
        file::{HISTORY_AGE, HISTORY_BYTES, NodeFile, SupervisorFile},
        launch::{COMMAND_TIMEOUT, LaunchKind},
    };

    fn error(text: &str) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), text).unwrap();
        let error = read::<NodeFile>(file.path()).unwrap_err();
        error.replace(&file.path().display().to_string(), "f.toml")
    }

    #[test]
    fn an_unknown_key_is_named_with_its_line_and_the_nearest_known_key() {
        assert_eq!(
            error("name = \"a\"\nlisten_on = \"x\"\n"),
            "f.toml:2: unknown field `listen_on`; did you mean `listen`?"
        );
        let error = error("[[ward]]\nname = \"a\"\ncommand = [\"x\"]\nrestrat = \"permanent\"\n");
        assert_eq!(error, "f.toml:4: unknown field `restrat`; did you mean `restart`?");
    }

    #[test]
    fn a_bad_duration_and_a_bad_word_say_what_would_be_right() {
        let bad = error("[[ward]]\nname = \"a\"\ncommand = [\"x\"]\ngrace = \"soon\"\n");
        assert!(bad.starts_with("f.toml:4: \"soon\" is not a duration such as"), "{bad}");
        let word = error("[[group]]\nname = \"g\"\nstrategy = \"one_for_al\"\n");
        assert_eq!(word, "f.toml:3: unknown variant `one_for_al`; did you mean `one_for_all`?");
    }

    #[test]
    fn durations_that_contradict_each_other_are_refused() {
        let file = |text| toml::from_str::<SupervisorFile>(text).unwrap();
        let refused = file("pulse_interval = \"5s\"").steward().unwrap_err();
        assert!(refused.starts_with("silence_ceiling (2s 500ms) must be at least twice"), "{refused}");
        let refused = file("attend_timeout = \"0s\"").steward().unwrap_err();
        assert_eq!(refused, "attend_timeout must be greater than zero");
        let config = file("attend_timeout = \"2m\"").steward().unwrap();
        assert_eq!(config.attend_timeout, Duration::from_secs(120));
        assert!(file("pulse_interval = \"0s\"").steward().is_err());
        assert!(file("pulse_interval = \"5s\"\nsilence_ceiling = \"20s\"").steward().is_ok());
    }

    #[test]
    fn the_retention_of_the_history_must_not_be_empty() {
        let kept = |text| toml::from_str::<SupervisorFile>(text).map(|file| file.history.retention());
        assert_eq!(kept("").unwrap().unwrap(), (HISTORY_AGE, HISTORY_BYTES));
        let week = Duration::from_secs(7 * 86_400);
        assert_eq!(
            kept("[history]\nmax_age = \"7d\"\nmax_bytes = \"2GiB\"").unwrap().unwrap(),
            (week, 2 << 30)
        );
        assert_eq!(kept("[history]\nmax_bytes = 5000000").unwrap().unwrap().1, 5_000_000);
        assert!(kept("[history]\nmax_age = \"0s\"").unwrap().unwrap_err().contains("history.max_age"));
        assert!(kept("[history]\nmax_bytes = \"4KiB\"").unwrap().unwrap_err().contains("at least 1 MiB"));
        let bad = kept("[history]\nmax_bytes = \"plenty\"").unwrap_err().to_string();
        assert!(bad.contains("\"plenty\" is not a number of bytes such as"), "{bad}");
    }

    #[test]
    fn nodes_to_launch_have_unique_names_that_are_valid_file_names() {
        let file =
            |text: &str| toml::from_str::<SupervisorFile>(text).unwrap().launches().map_err(|e| e.what);
        let one = "[[node]]\nname = \"a\"\nlaunch = [\"x\"]\n";
        assert_eq!(file(one).unwrap().len(), 1);
        assert_eq!(file(&one.repeat(2)).unwrap_err(), "two nodes to launch are named a");
        assert!(file(&one.replace("\"a\"", "\"../a\"")).unwrap_err().contains("slash"));
        let how = |keys: &str| file(&format!("[[node]]\nname = \"a\"\n{keys}")).map(|all| all[0].how);
        assert_eq!(how("launch = [\"x\"]"), Ok(LaunchKind::Process));
        assert_eq!(how("command = [\"x\"]"), Ok(LaunchKind::Command { timeout: Duration::from_secs(30) }));
        let timeout = Duration::from_secs(5);
        assert_eq!(how("command = [\"x\"]\ntimeout = \"5s\""), Ok(LaunchKind::Command { timeout }));
        assert_eq!(how("container = \"x\"\ntimeout = \"5s\""), Ok(LaunchKind::Docker { timeout }));
        assert_eq!(how("container = \"my.label=a/b\""), Ok(LaunchKind::Docker { timeout: COMMAND_TIMEOUT }));
        let stars = "[[node]]\nname = \"scan-*\"\ncontainer = \"*\"\nsocket = \"/s\"\n";
        assert_eq!(file(stars).unwrap()[0].socket, std::path::Path::new("/s"));
        for (from, to) in [("\"*\"", "\"x\""), ("scan-*", "scan"), ("scan-*", "*-*")] {
            let error = file(&stars.replace(from, to)).unwrap_err();
            assert!(error.contains("a * stands for"), "{error}");
        }
        for (keys, says) in [
            ("", "node a: needs launch"),
            ("launch = [\"x\"]\ncommand = [\"x\"]", "exclude each other"),
            ("launch = [\"x\"]\ntimeout = \"5s\"", "timeout is for a command"),
            ("launch = [\"x\"]\ncontainer = \"x\"", "exclude each other"),
            ("launch = [\"x\"]\nsocket = \"/s\"", "this node has none"),
            ("container = \"a/b\"", "node a: \"a/b\" is not a container name"),
            ("container = \"\"", "node a: \"\" is not a container name"),
            ("container = \"x\"\nenv = { A = \"b\" }", "gets its environment from the engine"),
            ("container = \"x\"\ntimeout = \"0s\"", "greater than zero"),
            ("command = [\"x\"]\ntimeout = \"0s\"", "greater than zero"),
            ("command = []", "node a: command names no program"),
        ] {
            let error = how(keys).unwrap_err();
            assert!(error.contains(says), "{keys}: {error}");
        }
    }

    #[test]
    fn invalid_settings_of_a_program_are_refused_in_one_line() {
        let ward = |keys: &str| {
            let text = format!("[[ward]]\nname = \"w\"\ncommand = [\"x\"]\n{keys}\n");
            toml::from_str::<NodeFile>(&text).unwrap().ward[0].ward().map(drop)
        };
        for (keys, says) in [
            ("stop_signal = \"SIGFOO\"", "ward w: \"SIGFOO\" is not a signal that ends a program, such as"),
            ("stop_signal = \"SIGSTOP\"", "ward w: \"SIGSTOP\" is not a signal that ends"),
            ("success_exit_status = [143, \"FOO\"]", "ward w: \"FOO\" is not a signal that ends"),
            ("probe = { address = \"nowhere\" }", "nowhere"),
            (
                "probe = { address = \"http://h:1\", interval = \"0s\" }",
                "ward w: interval and timeout of a probe",
            ),
            ("output = { lines = 9999999 }", "ward w: output is kept in memory: 1000000 lines"),
        ] {
            let error = ward(keys).unwrap_err();
            assert!(error.contains(says) && error.lines().count() == 1, "{keys}: {error}");
        }
        for keys in [
            "stop_signal = \"INT\"",
            "stop_signal = \"SIGRTMIN\"",
            "stop_to = \"program\"",
            "success_exit_status = [143, \"SIGTERM\"]",
            "output = { lines = 0 }",
        ] {
            assert_eq!(ward(keys).is_ok(), !keys.contains("RTMIN"), "{keys}");
        }
        let unknown = error("[[ward]]\nname = \"a\"\ncommand = [\"x\"]\nstop_to = \"progam\"\n");
        assert_eq!(unknown, "f.toml:4: unknown variant `progam`; did you mean `program`?");
    }

    #[test]
    fn groups_make_trees_or_are_refused_in_one_line() {
        let read = |text: &str| groups(&toml::from_str::<NodeFile>(text).unwrap().group).map_err(|e| e.what);
        let group = |name: &str, keys: &str| format!("[[group]]\nname = \"{name}\"\n{keys}\n");
        let inner = "parent = \"a\"\nrestart = \"transient\"\nsignificant = true";
        let tree = group("a", "auto_shutdown = \"any_significant\"") + &group("b", inner);
        let specs = read(&tree).unwrap();
        assert_eq!((specs[1].parent.as_deref(), specs[1].significant), (Some("a"), true));
        assert_eq!(specs[0].auto_shutdown, AutoShutdown::AnySignificant);

        let circle = group("a", "parent = \"b\"") + &group("b", "parent = \"a\"");
        assert_eq!(read(&circle).unwrap_err(), "group a contains itself: its parents lead back to it");
        let deep: String =
            (0..20).map(|n| group(&format!("g{n}"), &format!("parent = \"g{}\"", n + 1))).collect();
        assert_eq!(read(&deep).unwrap_err(), "group g0 is nested more than 16 groups deep");
        assert!(read(&group("a", "significant = true")).unwrap_err().starts_with("group a is permanent"));
        assert_eq!(read(&(group("a", "") + &group("a", ""))).unwrap_err(), "two groups are named a");
    }

    /// Reads a file with this text, which errors call `f.toml`.
    fn check<T>(text: &str, read: impl FnOnce(&Path) -> Result<T, String>) -> Result<(), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), text).unwrap();
        read(file.path()).map(drop).map_err(|e| e.replace(&file.path().display().to_string(), "f.toml"))
    }

    #[test]
    fn contradictions_are_reported_with_file_and_line() {
        let wrong = |text: &str| check(text, |path| node(path, &[])).unwrap_err();
        let ward =
            |name: &str, command: &str| format!("[[ward]]\nname = \"{name}\"\ncommand = [{command}]\n");
        let first = ward("a", "\"x\"");
        assert_eq!(wrong(&(first.clone() + &ward("b", ""))), "f.toml:6: ward b: command names no program");
        assert_eq!(wrong(&first.repeat(2)), "f.toml:4: two wards are named a");
        let circle = "[[group]]\nname = \"g\"\nparent = \"g\"\n";
        assert_eq!(
            wrong(&(first + circle)),
            "f.toml:4: group g contains itself: its parents lead back to it"
        );
    }

    #[test]
    fn values_that_cannot_work_are_refused_with_their_line_and_what_to_do() {
        let wrong = |text: &str| check(text, |path| node(path, &[])).unwrap_err();
        for (key, says) in [
            ("start_timeout = \"0s\"", "start_timeout must be greater than zero; leave it out for no limit"),
            ("pulse_timeout = \"0s\"", "pulse_timeout must be greater than zero"),
            ("dir = \"~/x\"", "dir (~/x) is not read by a shell: write the whole path"),
            ("dir = \"$HOME/x\"", "dir ($HOME/x) is not read by a shell"),
            ("dir = \"\"", "dir is empty"),
            ("env = { \"A=B\" = \"c\" }", "env has the name \"A=B\", which no variable can have"),
        ] {
            let error = wrong(&format!("name = \"n\"\n[[ward]]\nname = \"w\"\ncommand = [\"x\"]\n{key}\n"));
            assert!(error.starts_with(&format!("f.toml:5: ward w: {says}")), "{key}: {error}");
        }
        let command = |words: &str| wrong(&format!("[[ward]]\nname = \"w\"\ncommand = [{words}]\n"));
        assert_eq!(
            command("\"sleep 10\""),
            "f.toml:3: ward w: command has the program and its arguments in one string; write [\"sleep\", \"10\"]"
        );
        assert!(command("\"x\", \"a\\u0000b\"").contains("has a NUL in it"));
        for (text, says) in [
            ("name = \"a\\u200Bb\"", "name: the name \"a\\u{200b}b\" of a node must not contain slashes"),
            ("listen = \"7500\"", "listen: \"7500\" is not an address such as"),
            ("supervisor = \"ftp://a:7400\"", "supervisor: "),
            ("advertise = \"n\"", "advertise: "),
            ("zone = \"a \"", "zone: its zone \"a \" must not contain invisible characters"),
            ("labels = { a = \"\\u202E\" }", "labels: its labels"),
        ] {
            let error = wrong(&format!("insecure = true\n{text}\n"));
            assert!(error.starts_with(&format!("f.toml:2: {says}")), "{text}: {error}");
        }
        let group = wrong("[[group]]\nname = \"g\"\nperiod = \"0s\"\n");
        assert!(group.starts_with("f.toml:3: group g: period must be longer than nothing"), "{group}");
        let given = |text: &str| toml::from_str::<NodeFile>(text).unwrap().configuration(&["listen"]);
        assert!(given("listen = \"7500\"").is_ok(), "a flag overrides it");
    }

    #[test]
    fn limits_that_can_never_let_a_call_through_are_refused() {
        let read = |text: &str| check(text, |path| supervisor(path, &[]));
        let tenant = |keys: &str| read(&format!("tenant_header = \"t\"\n[[tenant]]\nname = \"a\"\n{keys}\n"));
        let service = |keys: &str| read(&format!("[[service]]\nname = \"s\"\n{keys}\n"));
        let rates = "rates = [{ calls = 9 }, { bytes = \"1MiB\", per = \"1m\" }, { work = \"500ms\" }]";
        tenant(&format!("share = 2\nconcurrency = 3\n{rates}")).unwrap();
        service("concurrency = 3\nqueue = 0").unwrap();
        service("concurrency = \"off\"").unwrap();
        for (read, says) in [
            (tenant("share = 0"), "f.toml:4: tenant a: share must be greater than 0, and 0 is not"),
            (tenant("concurrency = 0"), "f.toml:4: tenant a: concurrency 0 admits no calls"),
            (tenant("rates = [{ calls = 0 }]"), "f.toml:4: tenant a: rates: 0 calls/s admits no calls"),
            (
                tenant("rates = [{ per = \"1s\" }]"),
                "f.toml:4: tenant a: rates: each needs one of calls, bytes and work",
            ),
            (
                read("[[tenant]]\nname = \"a\"\n"),
                "f.toml:1: tenant a: needs tenant_header, the request header that names the tenant of a call",
            ),
            (read("tenant_header = \"a b\"\n"), "f.toml:1: tenant_header: \"a b\" is not a header name"),
            (
                service("concurrency = 0"),
                "f.toml:3: service s: concurrency 0 admits no calls; write \"off\" for any number",
            ),
            (
                service("queue = 3"),
                "f.toml:3: service s: queue is only possible with a number as concurrency",
            ),
            (service("concurrency = \"lots\""), "f.toml:3: expected a number, \"adaptive\" or \"off\""),
        ] {
            assert_eq!(read.unwrap_err(), says);
        }
    }

    #[test]
    fn a_whole_file_is_read() {
        let text = "name = \"n\"\n[labels]\npath = \"x\"\n[[group]]\nname = \"g\"\nintensity = 3\nperiod = \"10s\"\n\
            [[ward]]\nname = \"w\"\ncommand = [\"sleep\", \"1\"]\ngroup = \"g\"\nrestart = \"transient\"\n";
        let file: NodeFile = toml::from_str(text).unwrap();
        assert_eq!(file.group[0].spec().intensity, 3);
        assert_eq!(file.ward[0].ward().unwrap().name(), "w");
    }
}
