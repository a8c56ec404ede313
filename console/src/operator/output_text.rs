//! A line that a program printed, as text for an operator.

use wardkeep_proto::{
    date,
    text::clean,
    v1::{OutputLine, OutputStream},
};
use wardkeep_report::format::rfc3339;

use crate::operator::{options::Format, out::Out};

pub fn line_text(line: &OutputLine, out: &Out) -> String {
    // A time alone would be taken for one of today.
    let is_old = date(line.at).is_some_and(|at| chrono::Utc::now() - at > chrono::TimeDelta::hours(12));
    let at = if out.format == Format::Wide || is_old {
        rfc3339(line.at).unwrap_or_default()
    } else {
        date(line.at).map_or_default(|at| at.format("%H:%M:%S%.3fZ").to_string())
    };
    let stream = match line.stream() {
        OutputStream::Stdout => "out",
        OutputStream::Stderr => "err",
        OutputStream::Unspecified => "?",
    };
    let cut = if line.cut { "…" } else { "" };
    let copy = if line.copy > 0 { format!(" copy {}", line.copy) } else { String::new() };
    format!("{at} #{}{copy} {stream} {}{cut}\n", line.incarnation, harmless(line, out))
}

/// Removes control characters, which could drive the operator's terminal. With `-o name` into a pipe or file,
/// the line stays as it is.
pub fn harmless(line: &OutputLine, out: &Out) -> String {
    if out.terminal || out.format != Format::Name {
        clean(&line.text).into_owned()
    } else {
        line.text.clone()
    }
}
