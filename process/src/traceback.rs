//! Finds what a running program has printed about a request that it has failed. Only the time links the two. Pure.

use chrono::{DateTime, Utc};
use wardkeep_proto::{date, prefix, text::clean, v1::OutputLine};

use super::{
    crash_report::is_detail,
    last_words::{MAX_LINE_LEN, names_cause},
};

/// So much is kept of each end of a long traceback. The record of an error has room for 8 KiB.
const END_BYTES: usize = 2_500;

/// How Python and Java go on to the next exception of a chain.
const LINKS: [&str; 3] = ["During handling of the above", "The above exception was", "Caused by: "];

/// The stack that was printed closest to this time, with its message. Without one: the closest line that names an error.
pub fn closest(printed: &[OutputLine], at: DateTime<Utc>) -> Vec<String> {
    let lines = Vec::from_iter(printed.iter().filter(|it| !it.text.is_empty() && !is_access_log(&it.text)));
    let texts = Vec::from_iter(lines.iter().map(|line| line.text.as_str()));
    let closest = |is_wanted: fn(&str) -> bool| {
        let wanted = (0..texts.len()).filter(|index| is_wanted(texts[*index]));
        wanted.min_by_key(|index| date(lines[*index].at).map(|printed| (printed - at).abs()))
    };

    match (closest(is_detail), closest(names_cause)) {
        (Some(frame), _) => shortened(around(&texts, frame)),
        (None, Some(line)) => shortened(&texts[line..=line]),
        (None, None) => Vec::new(),
    }
}

/// Such lines are about any request, and have its query.
fn is_access_log(line: &str) -> bool {
    line.contains(" HTTP/1.") && !line.starts_with(char::is_whitespace)
}

/// The report that this line of a stack belongs to.
fn around<'a>(lines: &'a [&'a str], frame: usize) -> &'a [&'a str] {
    let is_link =
        |index: usize| lines.get(index).is_some_and(|it| LINKS.iter().any(|link| it.starts_with(link)));
    let is_outside = |index: &usize| !is_detail(lines[*index]) && !is_link(*index) && !is_link(index + 1);
    let first = (0..frame).rfind(is_outside).map_or(0, |before| before + 1);
    let end = (frame..lines.len()).find(is_outside).unwrap_or(lines.len());

    // Python prints the exception after its stack, and the others before it.
    if lines[first..end].iter().any(|line| line.trim_start().starts_with("File \"")) {
        &lines[first..lines.len().min(end + 1)]
    } else {
        &lines[first.saturating_sub(1)..end]
    }
}

fn shortened(lines: &[&str]) -> Vec<String> {
    let mut lines =
        Vec::from_iter(lines.iter().map(|it| prefix(clean(it).trim_end(), MAX_LINE_LEN).to_owned()));
    let middle = fitting(lines.iter())..lines.len() - fitting(lines.iter().rev());
    if !middle.is_empty() {
        lines.splice(middle, ["...".to_owned()]);
    }
    lines
}

fn fitting<'a>(lines: impl Iterator<Item = &'a String>) -> usize {
    let mut bytes = 0;
    let fits = |line: &&String| {
        bytes += line.len() + 1;
        bytes <= END_BYTES
    };
    lines.take_while(fits).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A line is printed each second, from 0.
    fn found(printed: &str, second: i64) -> String {
        let at = |second| DateTime::from_timestamp(second, 0).unwrap();
        let line = |(second, text): (i64, &str)| OutputLine {
            at: Some(wardkeep_proto::timestamp(at(second))),
            text: text.to_owned(),
            ..Default::default()
        };
        closest(&Vec::from_iter((0..).zip(printed.lines()).map(line)), at(second)).join("\n")
    }

    fn python(error: &str) -> String {
        format!("Traceback (most recent call last):\n  File \"app.py\", line 3\n{error}")
    }

    #[test]
    fn of_two_tracebacks_the_closer_one_is_taken() {
        let printed = format!("{}\n{}\nready", python("KeyError: 1"), python("OSError: 2"));
        assert_eq!(found(&printed, 1), python("KeyError: 1"));
        assert_eq!(found(&printed, 6), python("OSError: 2"));
    }

    #[test]
    fn a_chain_of_exceptions_and_a_message_above_its_stack_are_whole() {
        let chain = format!("{}\nThe above exception was the cause:\n{}", python("A: 1"), python("B: 2"));
        assert_eq!(found(&chain, 9), chain);
        let node = "TypeError: no\n    at pay (app.js:3)";
        assert_eq!(found(&format!("listening\n{node}\ndone"), 9), node);
    }

    #[test]
    fn ordinary_output_is_no_cause() {
        assert_eq!(found("started\n\"GET /fail?token=1 HTTP/1.1\" 500", 1), "");
        assert_eq!(found("ERROR the pool is empty\ntick", 1), "ERROR the pool is empty");
    }

    #[test]
    fn a_deep_stack_keeps_both_ends() {
        let text = found(&python(&format!("{}RecursionError", "    again()\n".repeat(900))), 0);
        assert!(text.starts_with("Traceback") && text.ends_with("RecursionError") && text.len() < 5_010);
    }
}
