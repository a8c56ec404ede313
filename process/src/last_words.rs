//! Finds the reason why a program failed in what it printed last.

use chrono::{DateTime, TimeDelta, Utc};
use wardkeep_proto::{prefix, text::clean};

use crate::crash_report::{self, is_detail};

/// Number of lines that are kept. The last lines of this number are searched for the reason, however old they are.
const MAX_LINES: usize = 12;

/// Most lines that are searched for a crash report, not counting those of stacks.
pub(super) const MAX_SEARCHED_LINES: usize = 64;

/// Longest line, in bytes.
pub(super) const MAX_LINE_LEN: usize = 300;

/// A runtime prints its report without a pause. This leaves room for a machine that is busy.
const PAUSE: TimeDelta = TimeDelta::seconds(2);

/// A line that contains one of these words probably names the cause, in the output of most languages.
const CAUSE_WORDS: [&str; 6] = ["error", "exception", "panic", "fatal", "fail", "cannot"];

/// What a program printed last, without control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastWords {
    /// The last lines, oldest first. If the reason came earlier, they begin with it, and `...` marks the gap.
    pub lines: Vec<String>,
    /// The line that probably says why it failed. If that ends with a colon, the next one is appended.
    pub reason: Option<String>,
}

struct Line {
    text: String,
    at: DateTime<Utc>,
}

impl LastWords {
    /// Takes the lines from the newest to the oldest, each with its time.
    pub(crate) fn new<'a>(newest_first: impl Iterator<Item = (&'a str, DateTime<Utc>)>) -> Self {
        let lines = ending(newest_first);
        let Some(found) = find_reason(&lines) else { return Self::default() };
        let first = crash_report::without_margin(&lines[found].text).trim_start();
        let reason = match lines.get(found + 1) {
            Some(next) if first.ends_with(':') => format!("{first} {}", next.text.trim_start()),
            _ => first.to_owned(),
        };
        let mut lines = Vec::from_iter(lines.into_iter().map(|line| line.text));
        lines.drain(..found.min(lines.len().saturating_sub(MAX_LINES)));
        if lines.len() > MAX_LINES {
            // Both ends of the stack.
            lines.splice(MAX_LINES / 2..lines.len() + 1 - MAX_LINES / 2, ["...".to_owned()]);
        }
        Self { lines, reason: Some(reason) }
    }

    pub(crate) fn of_text(printed: &str) -> Self {
        Self::new(printed.lines().rev().map(|line| (line, DateTime::UNIX_EPOCH)))
    }
}

/// The lines that may have the reason, oldest first: the last few, and those that were printed without a pause before.
fn ending<'a>(newest_first: impl Iterator<Item = (&'a str, DateTime<Utc>)>) -> Vec<Line> {
    let mut lines: Vec<Line> = Vec::new();
    let mut searched = 0;
    let mut has_paused = false;
    for (text, at) in newest_first {
        let text = prefix(clean(text).trim_end(), MAX_LINE_LEN).to_owned();
        if text.is_empty() {
            continue;
        }
        has_paused |= lines.last().is_some_and(|next| next.at - at > PAUSE);
        if searched == MAX_SEARCHED_LINES || has_paused && lines.len() >= MAX_LINES {
            break;
        }
        searched += usize::from(!is_detail(&text));
        lines.push(Line { text, at });
    }
    lines.reverse();
    lines
}

pub(super) fn names_cause(text: &str) -> bool {
    let text = text.to_lowercase();
    CAUSE_WORDS.iter().any(|word| text.contains(word))
}

/// The headline of a crash report, or else the last line that names a cause, or else the last line outside of stacks.
fn find_reason(lines: &[Line]) -> Option<usize> {
    let texts = Vec::from_iter(lines.iter().map(|line| line.text.as_str()));
    let outside_stacks = || (0..texts.len()).rev().filter(|at| !is_detail(texts[*at]));
    let cause = outside_stacks().take(MAX_LINES).find(|at| names_cause(texts[*at]));
    match (crash_report::headline(&texts), cause) {
        (Some(headline), Some(cause)) if cause > headline && is_another_error(&lines[headline..=cause]) => {
            Some(cause)
        }
        (Some(headline), _) => Some(headline),
        (None, _) => cause.or_else(|| outside_stacks().next()).or(texts.len().checked_sub(1)),
    }
}

/// Whether the last line is an error of its own, and not a part of the report that begins in the first. Programs also
/// print the stacks of errors that they survive.
fn is_another_error(lines: &[Line]) -> bool {
    let [headline, between @ .., last] = lines else { return false };
    if between.is_empty() && headline.text.ends_with(':') {
        return false;
    }
    let first_word = last.text.split(' ').next().unwrap_or_default();
    let has_level = last.text.contains("ERROR") || last.text.contains("FATAL");
    names_cause(first_word) || has_level || last.at - headline.at > PAUSE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(printed: &str) -> Option<String> {
        LastWords::of_text(printed).reason
    }

    #[test]
    fn the_line_that_names_the_cause_is_found_in_what_runtimes_print() {
        for (printed, cause) in [
            (
                "Traceback (most recent call last):\n  File \"api.py\", line 3, in <module>\n    os.environ['X']\nKeyError: 'X'\n",
                "KeyError: 'X'",
            ),
            (
                "/srv/x.js:1\nthrow new Error('boom')\n^\n\nError: boom\n    at Object.<anonymous> (/srv/x.js:1:7)\n\nNode.js v18.19.0\n",
                "Error: boom",
            ),
            (
                "panic: boom\n\ngoroutine 1 [running]:\nmain.main()\n\t/tmp/x.go:4 +0x2c\nexit status 2\n",
                "panic: boom",
            ),
            (
                "thread 'main' panicked at src/main.rs:2:5:\nboom\nnote: run with `RUST_BACKTRACE=1`\n",
                "thread 'main' panicked at src/main.rs:2:5: boom",
            ),
            (
                "Exception in thread \"main\" java.lang.RuntimeException: no\n\tat X.main(X.java:3)\nCaused by: java.net.ConnectException: refused\n\t... 1 more\n",
                "Caused by: java.net.ConnectException: refused",
            ),
            ("starting\nno route to \u{1b}[1mhost\n\n", "no route to host"),
            ("  indented only\n", "indented only"),
        ] {
            assert_eq!(reason(printed).as_deref(), Some(cause));
        }
        assert_eq!(reason("\n \n"), None);
    }

    #[test]
    fn few_lines_are_kept_and_none_is_long() {
        let printed: String = (0..50).map(|n| format!("{n} {}\n", "é".repeat(1_000))).collect();
        let kept = LastWords::of_text(&printed).lines;
        assert_eq!(kept.len(), MAX_LINES);
        assert!(kept[0].starts_with("38 ") && kept.iter().all(|line| line.len() <= MAX_LINE_LEN));
    }

    /// Reports as the runtimes print them, and their reasons. A line that begins with `*` is there many times.
    const REPORTS: &str = include_str!("crash_reports.txt");

    #[test]
    fn the_reason_is_the_headline_however_deep_the_stack_is() {
        let reports = Vec::from_iter(REPORTS.split("=== ").skip(1));
        assert!(reports.len() > 20);
        for report in reports {
            let (headline, report) = report.split_once('\n').unwrap();
            for depth in [1, 700] {
                let mut printed = String::from("error: the first try failed, going on\n");
                for line in report.lines() {
                    let (line, times) = line.strip_prefix('*').map_or((line, 1), |line| (line, depth));
                    printed += &format!("{line}\n").replace("\\n", "\n").replace("\\t", "\t").repeat(times);
                }
                assert_eq!(reason(&printed).as_deref(), Some(headline), "at the depth {depth}");
            }
        }
    }

    #[test]
    fn the_lines_of_a_deep_stack_show_its_headline_and_both_its_ends() {
        let frames = String::from_iter((1..=99).map(|n| format!("\tat f{n}\n")));
        let lines = LastWords::of_text(&format!("starting\nError: no\n{frames}")).lines;
        let expected = "Error: no at f1 at f2 at f3 at f4 at f5... at f95 at f96 at f97 at f98 at f99";
        assert_eq!((lines.len(), lines.concat()), (MAX_LINES, expected.to_owned()));
    }

    #[test]
    fn a_stack_that_the_program_has_survived_is_not_the_reason() {
        let stack = format!("java.io.IOException: broken pipe\n{}", "\tat a.B.c(B.java:1)\n".repeat(30));
        for (last, seconds_later) in
            [("port 80 is in use", 60), ("12:00 ERROR no port", 0), ("fatal: no port", 0)]
        {
            let earlier = stack.lines().rev().map(|line| (line, DateTime::UNIX_EPOCH));
            let at = DateTime::UNIX_EPOCH + TimeDelta::seconds(seconds_later);
            assert_eq!(LastWords::new([(last, at)].into_iter().chain(earlier)).reason.as_deref(), Some(last));
        }
    }
}
