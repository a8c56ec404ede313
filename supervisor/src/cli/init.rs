//! `init` and `config schema`: the first file of a project, and what editors need to check it.

use std::{
    fs::{self, File},
    io::{self, Write as _},
};

use serde_json::json;
use wardkeep_config::{
    schema::{self, FileKind},
    up::FILE,
};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    out::Out,
};

const SCHEMA_FILE: &str = "wardkeep.schema.json";

fn schema_text(kind: FileKind) -> String {
    format!("{:#}\n", schema::of(kind))
}

/// Runs `config schema`.
pub(crate) fn print_schema(out: &Out, kind: FileKind) -> Result<Exit, Failure> {
    out.text(&schema_text(kind)).map(|()| Exit::Ok)
}

/// Runs `init`.
///
/// # Errors
/// Fails if the file exists, or cannot be written.
pub(crate) fn run(out: &Out) -> Result<Exit, Failure> {
    let cannot = |name: &str, error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::usage(format!("{name} exists already; edit it, and run `wardkeep up`"))
        }
        _ => Failure::new(Exit::Failed, format!("cannot write {name}: {error}")),
    };
    let written = File::create_new(FILE).and_then(|mut file| file.write_all(include_bytes!("init.toml")));
    written.map_err(|error| cannot(FILE, error))?;
    fs::write(SCHEMA_FILE, schema_text(FileKind::Up)).map_err(|error| cannot(SCHEMA_FILE, error))?;
    let text = format!(
        "wrote {FILE}, and {SCHEMA_FILE} for editors. Put your command in it, and run `wardkeep up`."
    );
    let document = json!({ "schema": "wardkeep.init/v1", "files": [FILE, SCHEMA_FILE] });
    out.result(&document, [FILE, SCHEMA_FILE], &out.paragraph(&text, 0))
}
