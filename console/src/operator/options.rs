//! The options of every command. Their doc comments are their help texts, so a paragraph has no line breaks.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

/// Address of the supervisor if neither `--supervisor` nor `WARDKEEP_SUPERVISOR` gives one.
pub const DEFAULT_SUPERVISOR: &str = "http://127.0.0.1:7400";

/// Options of every command.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]
    #[arg(long, global = true, value_name = "URL", env = "WARDKEEP_SUPERVISOR", hide_env_values = true)]
    pub supervisor: Option<String>,
    /// Output format
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
    /// Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]
    #[arg(long, global = true, value_name = "DIR", env = "WARDKEEP_TLS_DIR", hide_env_values = true)]
    pub tls_dir: Option<PathBuf>,
    /// How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)
    #[arg(long, global = true, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    pub timeout: Duration,
    /// Whether the user has typed `--timeout`.
    #[arg(skip)]
    pub timeout_is_given: bool,
}

pub fn duration(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(d) if d.is_zero() => Err("must be longer than 0".into()),
        // Adding a much longer time to a clock would overflow.
        Ok(d) if d > Duration::from_hours(366 * 24) => Err("must be at most a year".into()),
        Ok(d) => Ok(d),
        Err(e) => Err(e.to_string()),
    }
}

/// Formats of results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A table. Columns that do not fit the terminal are left out.
    #[default]
    Table,
    /// A table with all columns.
    Wide,
    /// One JSON document.
    Json,
    /// One JSON document per line.
    Jsonl,
    /// Only names, one per line.
    Name,
}

impl Format {
    /// Whether results and errors are written as JSON.
    pub fn is_json(self) -> bool {
        matches!(self, Self::Json | Self::Jsonl)
    }
}
