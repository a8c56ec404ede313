//! Turns a Procfile into a file for `wardkeep up`.
//!
//! Each line is `NAME: COMMAND`, and a shell runs the command. As on Heroku, `web` gets the requests at `$PORT`, and `release` is the migration.

use std::fmt::Write as _;

use toml::Value;
use wardkeep_server::wire::check_name;

use crate::values::SHELL;

/// What names and commands of schedulers have in them. Two of them would add each task twice.
const SCHEDULERS: [&str; 6] = ["beat", "clock", "clockwork", "cron", "scheduler", "rqscheduler"];

/// What makes several commands of one line.
const OPERATORS: &[char] = &['|', '&', ';', '(', '`', '\n'];

/// Words of the shell itself, which `exec` cannot run.
const BUILT_IN: [&str; 10] =
    ["exec", "cd", ".", "source", "export", "set", "trap", "ulimit", "umask", "eval"];

/// One line of a Procfile.
#[derive(Debug, PartialEq, Eq)]
pub struct ProcessType {
    pub name: String,
    pub command: String,
}

/// Where the programs run, and where their variables are.
#[derive(Debug, Default)]
pub struct Layout {
    /// A link to the release, if there is one.
    pub dir: Option<String>,
    pub env_file: Option<String>,
}

/// # Errors
/// Fails with the line number and what is wrong there.
pub fn parse(text: &str) -> Result<Vec<ProcessType>, String> {
    let mut types = Vec::<ProcessType>::new();
    for (number, line) in (1..).zip(text.split(['\n', '\r']).map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let process = parse_line(line).map_err(|what| format!("{number}: {what}"))?;
        if types.iter().any(|it| it.name.eq_ignore_ascii_case(&process.name)) {
            return Err(format!("{number}: an earlier line is named {}, too; rename one", process.name));
        }
        // That needs a terminal, so it is for `wardkeep run`.
        if !process.is("console") {
            types.push(process);
        }
    }

    if types.iter().all(|it| it.is("release")) {
        return Err("1: it has no program that keeps running; add a line such as `web: gunicorn shop.wsgi`"
            .to_owned());
    }
    Ok(types)
}

fn parse_line(line: &str) -> Result<ProcessType, String> {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let parts = line.split_once(':').map(|(name, command)| (name.trim_end(), command.trim_start()));
    let Some((name, command)) = parts.filter(|(name, _)| is_name(name) && check_name("ward", name).is_ok())
    else {
        return Err("write NAME: COMMAND, with letters, digits, - and _ in the name".to_owned());
    };
    if command.is_empty() {
        return Err(format!("{name} has no command; write it after the colon, on the same line"));
    }
    if command.ends_with('\\') {
        return Err("a command cannot go on in the next line; join the lines".to_owned());
    }
    if command.contains('\u{a0}') {
        return Err(
            "the command has a no-break space, as copied from a web page; type a plain one".to_owned()
        );
    }
    if shlex::split(command).is_none() {
        return Err("a quote is not closed".to_owned());
    }
    Ok(ProcessType { name: name.to_owned(), command: command.to_owned() })
}

impl ProcessType {
    fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Whether it is `web`, and its command does not name the port. Many servers read the variable themselves.
    pub fn may_ignore_its_port(&self) -> bool {
        self.is("web") && !self.command.contains("PORT")
    }

    fn is_scheduler(&self) -> bool {
        let has_own_beat = self.command.split_whitespace().any(|word| word == "-B");
        let text =
            format!("{} {}", self.name, self.command.replace("--with-scheduler", "")).to_ascii_lowercase();
        has_own_beat
            || text.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| SCHEDULERS.contains(&word))
    }

    /// What prepares the program, as in `cd backend && `, and the rest.
    fn parts(&self) -> (&str, &str) {
        let command = &self.command;
        let after_last = command.rfind("&&").map(|at| at + 2).max(command.rfind(';').map(|at| at + 1));
        let (before, last) = command.split_at(after_last.unwrap_or_default());
        let last = last.trim_start();
        let is_plain_list = !before.replace("&&", "").contains(['|', '&', '(', '`', '{', '#', '\\'])
            && shlex::split(before).is_some();
        if is_plain_list && is_one_program(last) {
            command.split_at(command.len() - last.len())
        } else {
            ("", command)
        }
    }

    /// The value of `command`.
    fn command_value(&self) -> Value {
        let needs_shell = self.command.contains(SHELL)
            || BUILT_IN.contains(&first_word(&self.command))
            || first_word(&self.command).contains('=');
        if !needs_shell {
            return self.command.as_str().into();
        }

        let (before, last) = self.parts();
        let prefix = if !is_one_program(last) || first_word(last) == "exec" {
            ""
        } else if first_word(last).contains('=') {
            "exec env "
        } else {
            "exec "
        };
        vec!["sh".to_owned(), "-c".to_owned(), format!("{before}{prefix}{last}")].into()
    }
}

fn first_word(command: &str) -> &str {
    command.split_whitespace().next().unwrap_or_default()
}

/// Whether a program can take the place of its shell, and so gets the signals itself.
fn is_one_program(command: &str) -> bool {
    let word = first_word(command);
    !command.contains(OPERATORS)
        && !BUILT_IN[1..].contains(&word)
        && !["", "done", "fi", "esac", "wait", "exit"].contains(&word)
}

/// The text of the file, after its header.
pub fn project_file(types: &[ProcessType], layout: &Layout) -> String {
    let web = types.iter().find(|it| it.is("web"));
    let release = types.iter().find(|it| it.is("release"));
    let mut text = String::new();
    let mut line = |key: &str, comment: &str| {
        let _ = if comment.is_empty() {
            writeln!(text, "{key}")
        } else {
            writeln!(text, "{key:<32} # {comment}")
        };
    };

    for process in types {
        line("\n[[ward]]", "");
        line(&format!("name = {}", Value::from(process.name.as_str())), "");
        line(&format!("command = {}", process.command_value()), "");
        if let Some(dir) = &layout.dir {
            line(&format!("dir = {}", Value::from(dir.as_str())), "");
        }
        if let Some(file) = &layout.env_file {
            line(&format!("env_file = {}", Value::from(file.as_str())), "");
        }

        if process.is("release") {
            line("restart = \"transient\"", "it runs at each start of `up`, so also at the first");
            line("nodes = [\"main\"]", "on one machine only");
            continue;
        }
        if let Some(release) = release {
            line(&format!("after = [\"{}\"]", release.name), "");
        }
        if process.is("web") {
            line("serve = { protocol = \"http\" }", "it listens where PORT says");
            line("# copies = 2", "only if it keeps no sessions, data or timers in its memory");
            line("grace = \"30s\"", "");
            if let Some(release) = release {
                line(&format!("release_command = {}", release.command_value()), "");
            }
            continue;
        }

        if let Some(web) = web {
            line(&format!("release_with = \"{}\"", web.name), "it is deployed and undone with that");
        }
        line("grace = \"10m\"", "time to finish its task when it is stopped");
        // Others may be wrappers that pass on no signal.
        let (_, program) = process.parts();
        if is_one_program(program) && program.contains("celery ") {
            line("stop_to = \"program\"", "its children would drop their tasks at the signal");
        }
        if process.is_scheduler() {
            line("nodes = [\"main\"]", "a scheduler must not run on two machines");
        } else {
            line("copies = 1", "");
        }
    }
    if web.is_some() {
        line("\n[proxy]", "");
        line("listen = \"127.0.0.1:8000\"", "where visitors connect");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::up::Source;

    fn command(line: &str) -> String {
        parse(&format!("worker: {line}")).unwrap()[0].command_value().to_string().replace('\'', "\"")
    }

    #[test]
    fn a_program_takes_the_place_of_its_shell_where_it_can() {
        assert_eq!(command("celery -A shop worker"), r#""celery -A shop worker""#);
        assert_eq!(command("rq worker -u $URL"), r#"["sh", "-c", "exec rq worker -u $URL"]"#);
        assert_eq!(command("A=1 rq worker"), r#"["sh", "-c", "exec env A=1 rq worker"]"#);
        assert_eq!(command("exec rq worker"), r#"["sh", "-c", "exec rq worker"]"#);
        assert_eq!(command("cd src && rq worker"), r#"["sh", "-c", "cd src && exec rq worker"]"#);
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        for (text, what) in [
            ("# site\n\nweb gunicorn", "3: write NAME: COMMAND"),
            ("web:\n  gunicorn", "1: web has no command"),
            ("web: a\nWeb: b", "2: an earlier line"),
            ("web: a \\\n b", "1: a command cannot go on"),
            ("web: a 'b", "1: a quote"),
            ("web: a\u{a0}b", "1: the command has a no-break space"),
            ("release: migrate", "1: it has no program"),
        ] {
            assert!(parse(text).unwrap_err().starts_with(what), "{text}: {:?}", parse(text));
        }
    }

    #[test]
    fn the_file_is_valid_and_keeps_schedulers_and_the_migration_on_one_machine() {
        let text = "web: gunicorn\nworker: rq worker --with-scheduler\ntimer: celery beat\nrelease: migrate \"a\\b\"";
        let file = project_file(&parse(text).unwrap(), &Layout::default());
        let (node, _) = Source::default().parse(&file, &file).unwrap().node;
        assert_eq!(Vec::from_iter(node.placements().into_iter().map(|it| it.ward)), ["timer", "release"]);
        let followers = node.ward.iter().filter(|it| it.release_with.is_some());
        assert_eq!(Vec::from_iter(followers.map(|it| &it.name)), ["worker", "timer"]);

        let file = project_file(&parse("bot: python bot.py").unwrap(), &Layout::default());
        assert_eq!(Source::default().parse(&file, &file).unwrap().node.1.wards.len(), 1);
    }
}
