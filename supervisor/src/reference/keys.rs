//! docs/reference/keys.md, from the JSON Schemas of the files and from what `config apply` does with each key.

use serde_json::Value as Json;
use wardkeep_config::{
    NodeFile, SupervisorFile,
    schema::{self, FileKind},
};
use wardkeep_server::config_diff::diff;

use super::{check_page, code, markdown, table};

const INTRODUCTION: &str = r#"# Configuration keys

This page lists every key of the files of `wardkeep up`, a node, a supervisor and a proxy.
[Configuration files](configuration.md) describes their format. A duration is a text such as `"500ms"`. A size is a number of bytes, or a text such as `"256MiB"`.
A key with a dot is in a table: you can write `probe.http = "/up"` or `probe = { http = "/up" }`.

The column *change* says what [`wardkeep config apply`](configuration.md#apply-changes-while-it-runs) does if you have changed the key:

| change | meaning |
|---|---|
| live | It applies at once. |
| restarts | The ward restarts. |
| refused | Nothing in the file is applied. Restart the daemon. |
| new entry | The entry with the old name is removed, and one with the new name is added. |

## `wardkeep.toml`

The file of [`wardkeep up`](../guides/up.md) has the keys of [a node's file](#a-nodes-file), except the address `supervisor`. It has two more tables:

| table | keys | change |
|---|---|---|
| `[supervisor]` | those of [a supervisor's file](#a-supervisors-file) | as listed there |
| `[proxy]` | those of [a proxy's file](#a-proxys-file), except `directory` | [live, through a successor](upgrades.md#changes-to-the-proxy) |

`up` has [its own defaults](flags.md#wardkeep-up) for addresses. Unless the file says otherwise, its node is named `main`, and its data and the output of programs are in `.wardkeep`.
"#;

/// The files: kind, heading, introduction, and what a change does if its key does not say.
const FILES: [(FileKind, &str, &str, &str); 3] = [
    (FileKind::Node, "A node's file", "For `wardkeep serve node --config FILE`.", ""),
    (FileKind::Supervisor, "A supervisor's file", "For `wardkeep serve supervisor --config FILE`.", ""),
    (
        FileKind::Proxy,
        "A proxy's file",
        "For [`wardkeep proxy --config FILE`](../guides/proxy.md). To apply a change, restart the proxy, or send it SIGUSR2.",
        "",
    ),
];

/// The lists of tables, which have sections of their own: key, guide, and the same.
const LISTS: [(&str, &str, &str); 9] = [
    ("group", "[Groups](configuration.md#group-in-both-files)", "live"),
    (
        "ward",
        "[Supervise any program](../guides/wards.md), [gRPC services](../guides/serving.md) and [HTTP services](../guides/http.md)",
        "live",
    ),
    ("node", "[Nodes to launch](configuration.md#node-nodes-to-launch)", "at its next launch"),
    ("tenant", "[Overload and tenants](../guides/overload.md)", "live"),
    (
        "service",
        "[Overload and tenants](../guides/overload.md) and [Security](../guides/security.md)",
        "live",
    ),
    ("notify", "[Notifications](../guides/console.md#notifications)", "live"),
    ("queue", "[Queues](../guides/jobs.md#queues)", "live"),
    ("schedule", "[Schedules](../guides/jobs.md#schedules)", "live"),
    ("method", "[The proxy](../guides/proxy.md)", ""),
];

fn page() -> String {
    let mut text = INTRODUCTION.to_owned();
    let mut shown = Vec::new();
    for (kind, heading, introduction, usual_change) in FILES {
        let file = schema::of(kind);
        text += &format!("\n## {heading}\n\n{introduction}\n{}", table_of_keys(&file, usual_change));
        for (key, list) in keys(&file).filter(|(_, value)| is_list_of_tables(value)) {
            let (name, guide, usual_change) =
                LISTS.iter().find(|it| it.0 == key).expect("add the table to LISTS");
            if !shown.contains(name) {
                shown.push(*name);
                text += &format!(
                    "\n### `[[{name}]]`\n\nSee {guide}.\n{}",
                    table_of_keys(&list["items"], usual_change)
                );
            }
        }
    }
    text
}

fn table_of_keys(object: &Json, usual_change: &str) -> String {
    let is_file = object["$schema"].is_string();
    let mut rows = Vec::new();
    for (key, value) in keys(object) {
        if is_file && is_list_of_tables(value) {
            let link = format!("[`[[{key}]]`](#{key})");
            rows.push([link, "list of tables".into(), "none".into(), String::new(), described(value).0]);
            continue;
        }
        let change = change(key, value, usual_change);
        rows.push(row(object, key, code(key), &change));
        if let Some(inner) = inner_table(value) {
            rows.extend(keys(inner).map(|(name, _)| row(inner, name, format!("`{key}.{name}`"), &change)));
        }
    }
    table(["key", "type", "default", "change", "meaning"], &rows)
}

fn row(object: &Json, key: &str, shown: String, change: &str) -> [String; 5] {
    let value = &object["properties"][key];
    let types = types(value);
    let (meaning, default) = described(value);
    let default = match default {
        Some(default) => default,
        None if items(&object["required"]).any(|it| it == key) => "required".into(),
        None if types[0] == "boolean" => code("false"),
        // Its keys have the defaults.
        None if value["type"] == "object" && value["properties"].is_object() => String::new(),
        None => "none".into(),
    };
    [shown, types.join(" or "), default, change.to_owned(), meaning]
}

/// The meaning of a key, and the default at the end of its description.
fn described(value: &Json) -> (String, Option<String>) {
    let text = markdown(value["description"].as_str().unwrap());
    match text.split_once(" Default: ") {
        Some((meaning, default)) => (meaning.to_owned(), Some(default.trim_end_matches('.').to_owned())),
        None => (text, None),
    }
}

/// What a change to a key does.
fn change(key: &str, value: &Json, usual: &str) -> String {
    let otherwise = if key == "name" && !usual.is_empty() { "new entry" } else { usual };
    value["x-change"].as_str().unwrap_or(otherwise).to_owned()
}

/// The types that a value can have, or the words that it can be.
fn types(value: &Json) -> Vec<String> {
    let mut all: Vec<String> = if alternatives(value).next().is_some() {
        alternatives(value).flat_map(types).collect()
    } else if value["enum"].is_array() || value["const"].is_string() {
        items(&value["enum"]).chain(items(&value["const"])).map(|word| code(&word.to_string())).collect()
    } else if value["examples"][0] == "500ms" {
        vec!["duration".into()]
    } else if value["examples"][0] == "256MiB" {
        vec!["size".into()]
    } else {
        let word = |name: &Json| match name.as_str().unwrap() {
            "array" => "list".to_owned(),
            "object" => "table".to_owned(),
            other => other.to_owned(),
        };
        items(&value["type"]).map(word).collect()
    };
    if all.is_empty() {
        all.push("any".into());
    }
    all
}

/// The table that a value can be, or that its items can be.
fn inner_table(value: &Json) -> Option<&Json> {
    if value["properties"].is_object() {
        return Some(value);
    }
    alternatives(value).chain(value.get("items")).find_map(inner_table)
}

fn is_list_of_tables(value: &Json) -> bool {
    value["items"]["properties"].is_object()
}

fn keys(object: &Json) -> impl Iterator<Item = (&str, &Json)> {
    object["properties"].as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

fn alternatives(value: &Json) -> impl Iterator<Item = &Json> {
    ["anyOf", "oneOf", "allOf"].into_iter().flat_map(|key| items(&value[key]))
}

/// The items of a list, or a single value.
fn items(value: &Json) -> std::slice::Iter<'_, Json> {
    match value {
        Json::Null => [].iter(),
        Json::Array(items) => items.iter(),
        one => std::slice::from_ref(one).iter(),
    }
}

#[test]
fn the_reference_of_keys_is_up_to_date() {
    let (up, node) = (schema::of(FileKind::Up), schema::of(FileKind::Node));
    let own: Vec<_> = keys(&up).filter(|(key, value)| node["properties"][key] != **value).collect();
    assert_eq!(Vec::from_iter(own.iter().map(|it| it.0)), ["supervisor", "proxy"], "change INTRODUCTION");
    check_page("keys.md", &page());
}

/// Lines of TOML that set the keys of a table to the defaults in their descriptions, where those are plain values.
fn written_defaults(object: &Json, prefix: &str) -> String {
    let mut lines = String::new();
    for (key, value) in keys(object) {
        let default = described(value).1.unwrap_or_default();
        if let ["", plain, ""] = default.split('`').collect::<Vec<_>>()[..] {
            lines += &format!("{prefix}{key} = {plain}\n");
        } else if value["type"] == "object" {
            lines += &written_defaults(value, &format!("{key}."));
        }
    }
    lines
}

#[test]
fn the_defaults_in_the_reference_are_those_of_the_code() {
    let file = schema::of(FileKind::Up);
    let ward = (&file["properties"]["ward"]["items"], "[[ward]]\nname = 'w'\ncommand = 'x'\n");
    let group = (&file["properties"]["group"]["items"], "[[group]]\nname = 'g'\n");
    let entries = |text: &str| toml::from_str::<NodeFile>(text).unwrap().entries(&[]).unwrap();
    for (object, text) in [ward, group] {
        assert_eq!(diff(&entries(text), &entries(&format!("{text}{}", written_defaults(object, "")))), []);
    }
    let file = &file["properties"]["supervisor"];
    let notify = (&file["properties"]["notify"]["items"], "[[notify]]\n");
    let node = (&file["properties"]["node"]["items"], "[[node]]\nname = 'n'\ncontainer = 'c'\n");
    let entries = |text: &str| toml::from_str::<SupervisorFile>(text).unwrap().entries(&[]).unwrap();
    for (object, text) in [(file, ""), notify, node] {
        assert_eq!(diff(&entries(text), &entries(&format!("{text}{}", written_defaults(object, "")))), []);
    }
}
