//! docs/reference/flags.md, from the command line as clap knows it.

use clap::{Arg, Command, CommandFactory as _};

use super::{check_page, code, markdown, table};
use crate::cli::Cli;

const INTRODUCTION: &str = "\
# Commands and flags

This page lists every command of `wardkeep` with its flags. `wardkeep COMMAND --help` prints the same texts.
[The command](../guides/command.md) is the guide. A flag overrides its environment variable, and both override a [key in a file](keys.md).
";

/// The section of a command, and those of its subcommands. `path` is what you type to run it.
fn sections(command: &Command, path: &str) -> String {
    let level = if path.split(' ').count() > 2 { "###" } else { "##" };
    let about = command.get_long_about().or(command.get_about());
    let mut text = format!("\n{level} `{path}`\n\n{}\n", sentence(about));
    if !command.has_subcommands() {
        let usage = command.clone().bin_name(path).render_usage().to_string();
        text += &format!("\n```text\n{}\n```\n", usage.trim_start_matches("Usage: "));
    }
    let subcommands: Vec<_> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
    let path_of = |subcommand: &Command| format!("{path} {}", subcommand.get_name());
    let links = subcommands.iter().map(|it| {
        [format!("[`{}`](#{})", it.get_name(), path_of(it).replace(' ', "-")), sentence(it.get_about())]
    });
    text += &table(["command", "meaning"], &Vec::from_iter(links));

    let mut args: Vec<_> = command.get_arguments().filter(|it| !it.is_hide_set()).collect();
    args.sort_by_key(|arg| !arg.is_positional());
    if command.has_subcommands() && !args.is_empty() {
        text += "\nAll of these commands take:\n";
    }
    text +=
        &table(["argument", "meaning", "default", "variable"], &Vec::from_iter(args.into_iter().map(row)));
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        text.extend(notes.to_string().split("\n\n").map(paragraph));
    }
    text.extend(subcommands.iter().map(|it| sections(it, &path_of(it))));
    text
}

fn sentence(help: Option<impl ToString>) -> String {
    markdown(help.map(|it| it.to_string()).unwrap_or_default().trim_end_matches('.')) + "."
}

/// Indented lines are examples.
fn paragraph(text: &str) -> String {
    match text.split_once("\n  ") {
        Some((lead, examples)) => {
            format!("\n{}\n\n```sh\n{}\n```\n", markdown(lead), examples.replace("\n  ", "\n"))
        }
        None => format!("\n{}\n", markdown(text)),
    }
}

fn row(arg: &Arg) -> [String; 4] {
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    // A default that clap does not know is at the end of the help.
    let (help, default) = match help.split_once(" [default: ") {
        Some((help, default)) => (help, markdown(default.trim_end_matches(']'))),
        None => (help.as_str(), default(arg)),
    };
    let variable = arg.get_env().map(|name| code(&name.to_string_lossy()));
    [name(arg), sentence(Some(help)) + &values(arg), default, variable.unwrap_or_default()]
}

/// Such as `-n, --attempts <N>`.
fn name(arg: &Arg) -> String {
    let mut words = Vec::new();
    words.extend(arg.get_short().map(|short| format!("-{short},")));
    words.extend(arg.get_long().map(|long| format!("--{long}")));
    if arg.get_action().takes_values() && arg.get_num_args().is_none_or(|count| count.takes_values()) {
        words.extend(arg.get_value_names().into_iter().flatten().map(|name| format!("<{name}>")));
    }
    code(words.join(" ").trim_end_matches(','))
}

fn default(arg: &Arg) -> String {
    match arg.get_default_values().first() {
        Some(value) if !arg.is_hide_default_value_set() => code(&value.to_string_lossy()),
        _ => String::new(),
    }
}

/// The values to choose from, one on each line of the cell.
fn values(arg: &Arg) -> String {
    if !arg.get_action().takes_values() || arg.is_hide_possible_values_set() {
        return String::new();
    }
    let values = arg.get_possible_values();
    let lines = values.iter().filter(|value| !value.is_hide_set()).map(|value| match value.get_help() {
        Some(help) => format!("<br>`{}`: {}", value.get_name(), sentence(Some(help))),
        None => format!("<br>`{}`", value.get_name()),
    });
    lines.collect()
}

#[test]
fn the_reference_of_flags_is_up_to_date() {
    check_page("flags.md", &format!("{INTRODUCTION}{}", sections(&Cli::command(), "wardkeep")));
}
