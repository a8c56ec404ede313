//! Lists the commands in groups. clap has headings only for options.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Run services", &["up", "down", "init", "run", "proxy", "serve"]),
    ("See what happens", &["status", "top", "web", "requests", "graph", "explain", "events", "error"]),
    ("Operate", &["deploy", "ward", "node", "group", "config", "upgrade"]),
    ("Make calls", &["call", "job", "health"]),
    ("Secure and back up", &["tls", "join", "store"]),
    ("Install", &["completions", "man-pages", "copy-to"]),
];

/// The same command, with its subcommands under headings in its help.
pub(crate) fn grouped(command: Command) -> Command {
    let style = *command.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        let about =
            |name| command.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
        let list = Command::new("group")
            .subcommands(names.iter().map(|name| Command::new(name).about(about(name))))
            .disable_help_subcommand(true)
            .help_template("{subcommands}")
            .render_help();
        template += &format!("{style}{heading}:{style:#}\n{}\n", list.ansi());
    }
    template += &format!("{style}Options:{style:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn the_help_lists_each_command_once() {
        let help = grouped(Cli::command()).render_help().to_string();
        for command in Cli::command().get_subcommands().filter(|it| !it.is_hide_set()) {
            let lines = help.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
            assert_eq!(lines.filter(|name| *name == command.get_name()).count(), 1, "{command}: {help}");
        }
    }
}
