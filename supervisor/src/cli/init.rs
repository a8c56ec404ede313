//! `init` and `config schema`: the first file of a project, and what editors need to check it.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
};

use serde_json::json;
use wardkeep_config::{
    input,
    procfile::{self, Layout, ProcessType},
    schema::{self, FileKind},
    up::FILE,
};
use wardkeep_console::{
    operator::{
        exit::{Exit, Failure},
        out::Out,
    },
    project,
};
use wardkeep_report::format::list;

const SCHEMA_FILE: &str = "wardkeep.schema.json";

const EXAMPLE: &str = include_str!("init.toml");

const PROCFILE: &str = "Procfile";
const ENV_FILE: &str = ".env";

/// The usual name of the link to a release.
const CURRENT: &str = "current";

fn schema_text(kind: FileKind) -> String {
    format!("{:#}\n", schema::of(kind))
}

/// Runs `config schema`.
pub(crate) fn print_schema(out: &Out, kind: FileKind) -> Result<Exit, Failure> {
    out.text(&schema_text(kind)).map(|()| Exit::Ok)
}

/// Finds the Procfile. Secrets stay in their file, which is only named.
fn layout() -> Option<(String, Layout)> {
    let folder = project::current_dir().unwrap_or_default();
    let in_folder = Path::new(ENV_FILE).is_file();
    if Path::new(PROCFILE).is_file() {
        // `up` stays in the folder that such a link leads to at its start.
        let dir = folder.is_symlink().then(|| folder.display().to_string());
        return Some((PROCFILE.to_owned(), Layout { dir, env_file: in_folder.then(|| ENV_FILE.to_owned()) }));
    }

    let release = Path::new(CURRENT);
    let env_file = if in_folder {
        Some(folder.join(ENV_FILE).display().to_string())
    } else {
        release.join(ENV_FILE).is_file().then(|| ENV_FILE.to_owned())
    };
    let layout = Layout { dir: Some(CURRENT.to_owned()), env_file };
    release.join(PROCFILE).is_file().then(|| (format!("{CURRENT}/{PROCFILE}"), layout))
}

/// The text of the new file, and what to do next.
fn contents() -> Result<(String, String), Failure> {
    let Some((path, layout)) = layout() else {
        return Ok((EXAMPLE.to_owned(), "Put your command in it, and run `wardkeep up`.".to_owned()));
    };
    if layout.dir.as_ref().is_some_and(|dir| dir.ends_with(&format!("/{CURRENT}"))) {
        let why = format!("{FILE} would stay behind when the link `{CURRENT}` moves");
        return Err(Failure::usage(format!("{why}; run this beside that link: cd .. && wardkeep init")));
    }
    let text = input::file(path.as_ref()).map_err(Failure::usage)?;
    let types = procfile::parse(&text).map_err(|what| Failure::usage(format!("{path}:{what}")))?;

    let (header, _) = EXAMPLE.split_once("\n\n").unwrap_or_default();
    let names = list(types.iter().map(|it| &it.name), usize::MAX);
    let mut next = format!("Its wards are from {path}: {names}. Run `wardkeep up`.");
    if types.iter().any(ProcessType::may_ignore_its_port) {
        next += " Make sure that web listens at $PORT: each copy gets another port.";
    }
    if layout.dir.is_none() {
        next += " To be able to undo a deploy, keep each release in its own folder, and set `dir` to a link.";
    }
    Ok((format!("{header}\n{}", procfile::project_file(&types, &layout)), next))
}

/// Runs `init`.
///
/// # Errors
/// Fails if the file exists or cannot be written, or if the Procfile is wrong.
pub(crate) fn run(out: &Out) -> Result<Exit, Failure> {
    let cannot = |name: &str, error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::usage(format!("{name} exists already; edit it, and run `wardkeep up`"))
        }
        _ => Failure::failed(format!("cannot write {name}: {error}")),
    };
    let (contents, next) = contents()?;
    let written = File::create_new(FILE).and_then(|mut file| file.write_all(contents.as_bytes()));
    written.map_err(|error| cannot(FILE, error))?;
    fs::write(SCHEMA_FILE, schema_text(FileKind::Up)).map_err(|error| cannot(SCHEMA_FILE, error))?;
    let text = format!("wrote {FILE}, and {SCHEMA_FILE} for editors. {next}");
    let document = json!({ "schema": "wardkeep.init/v1", "files": [FILE, SCHEMA_FILE] });
    out.result(&document, [FILE, SCHEMA_FILE], &out.paragraph(&text, 0))
}
