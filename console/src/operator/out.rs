//! Output: results go to stdout, everything else to stderr.

use std::{
    env,
    fmt::Display,
    io::{self, ErrorKind, IsTerminal as _, Write as _},
};

use serde_json::{Map, Value as Json};

use crate::operator::{
    exit::{Exit, Failure},
    options::Format,
};

/// Format and width of a command's output.
#[derive(Clone, Copy, Debug)]
pub struct Out {
    /// The format given with `-o`.
    pub format: Format,
    /// Columns of the terminal. `None`: lines can have any length.
    pub width: Option<u16>,
    /// Whether states are coloured.
    pub colour: bool,
    /// Whether stdout is a terminal.
    pub terminal: bool,
}

impl Out {
    /// Finds out width and colour from stdout and the environment (`COLUMNS`, `NO_COLOR`, `TERM`).
    pub fn new(format: Format) -> Self {
        let terminal = io::stdout().is_terminal();
        let dumb = env::var_os("TERM").is_some_and(|t| t == "dumb");
        let no_colour = env::var_os("NO_COLOR").is_some_and(|v| !v.is_empty());
        let columns = env::var("COLUMNS").ok().and_then(|c| c.parse().ok()).filter(|c| *c >= 20);
        let measured = || terminal_size::terminal_size_of(io::stdout()).map(|(w, _)| w.0).filter(|w| *w > 0);
        let width = columns.or_else(|| if terminal { measured().or(Some(80)) } else { None });
        Self { format, width, colour: terminal && !dumb && !no_colour, terminal }
    }

    /// Wraps text to the width. All lines are indented.
    pub fn paragraph(&self, text: &str, indent: usize) -> String {
        let room = self.width.map_or(usize::MAX, |width| usize::from(width).saturating_sub(indent).max(1));
        wrapped(text, room).iter().map(|line| format!("{:indent$}{line}\n", "")).collect()
    }

    /// Writes text as it is. If the reader has closed the pipe, the program ends without a message.
    ///
    /// # Errors
    /// Fails if stdout cannot be written.
    pub fn text(&self, text: &str) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
            Ok(()) => Ok(()),
            Err(e) if e.kind() == ErrorKind::BrokenPipe => Err(Failure::quiet()),
            Err(e) => Err(Failure::failed(format!("cannot write to stdout: {e}"))),
        }
    }

    /// Writes one line.
    ///
    /// # Errors
    /// Fails if stdout cannot be written.
    pub fn line(&self, line: &str) -> Result<(), Failure> {
        self.text(&format!("{line}\n"))
    }

    /// Writes one JSON document: indented on a terminal, on one line otherwise and with `-o jsonl`.
    ///
    /// # Errors
    /// Fails if stdout cannot be written.
    pub fn json(&self, document: &Json) -> Result<(), Failure> {
        let pretty = self.terminal && self.format != Format::Jsonl;
        self.line(&if pretty { format!("{document:#}") } else { document.to_string() })
    }

    /// Writes an entry of a list as a JSON document of its own. It has one line, even on a terminal.
    ///
    /// # Errors
    /// Fails if stdout cannot be written.
    pub fn json_entry(&self, schema: &str, entry: Json) -> Result<(), Failure> {
        let mut document = Map::from_iter([("schema".to_owned(), schema.into())]);
        if let Json::Object(fields) = entry {
            document.extend(fields);
        }
        self.line(&Json::Object(document).to_string())
    }

    /// Writes a result in the chosen format: as a JSON document, as names, or as text.
    ///
    /// # Errors
    /// Fails if stdout cannot be written.
    pub fn result(
        &self,
        document: &Json,
        names: impl IntoIterator<Item = impl Display>,
        text: &str,
    ) -> Result<Exit, Failure> {
        match self.format {
            Format::Json | Format::Jsonl => self.json(document)?,
            Format::Name => {
                self.text(&names.into_iter().map(|name| format!("{name}\n")).collect::<String>())?
            }
            Format::Table | Format::Wide => self.text(text)?,
        }
        Ok(Exit::Ok)
    }

    /// Writes a list in the chosen format: as the JSON document that `document` makes of all entries, as one
    /// document with this schema or one name per line, or as text.
    ///
    /// # Errors
    /// Fails if stdout cannot be written.
    pub fn list(
        &self,
        mut entries: impl Iterator<Item = (String, Json)>,
        schema: &str,
        document: impl FnOnce(Vec<Json>) -> Json,
        text: impl FnOnce() -> String,
    ) -> Result<Exit, Failure> {
        match self.format {
            Format::Json => self.json(&document(entries.map(|(_, entry)| entry).collect()))?,
            Format::Jsonl => entries.try_for_each(|(_, entry)| self.json_entry(schema, entry))?,
            Format::Name => entries.try_for_each(|(name, _)| self.line(&name))?,
            Format::Table | Format::Wide => self.text(&text())?,
        }
        Ok(Exit::Ok)
    }

    /// Writes a note or progress line to stderr. With JSON output it writes nothing, because programs may
    /// parse stderr.
    pub fn progress(&self, line: &str) {
        if !self.format.is_json() {
            stderr_line(line);
        }
    }

    /// Writes to stderr that a result is not complete. With JSON output, that is a JSON document, too.
    pub fn note(&self, text: &str) {
        let document = serde_json::json!({ "schema": "wardkeep.note/v1", "note": text });
        stderr_line(&if self.format.is_json() { document.to_string() } else { text.to_owned() });
    }
}

fn stderr_line(line: &str) {
    // A daemon that has failed must end, even if nobody reads its log. Other commands have no queue.
    wardkeep_server::log_queue::write(format!("{line}\n").as_bytes());
}

/// Wraps text between words. Only a word that is longer than the width is broken.
pub fn wrapped(text: &str, width: usize) -> Vec<String> {
    let options = textwrap::Options::new(width)
        .word_separator(textwrap::WordSeparator::AsciiSpace)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    textwrap::wrap(text, options).into_iter().map(std::borrow::Cow::into_owned).collect()
}

/// Reports on stderr why the command has failed, and returns its exit code.
pub fn fail(failure: Failure, json: bool) -> Exit {
    if !failure.message.is_empty() {
        stderr_line(&if json { failure.json().to_string() } else { failure.line() });
    }
    failure.exit
}
