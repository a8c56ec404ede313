//! Log lines that name the call in which they were written.

use std::{borrow::Cow, fmt, str::FromStr};

use serde_json::json;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::{
    field::RecordFields,
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::{DefaultFields, Writer},
    },
    registry::LookupSpan,
};
use wardkeep_proto::{
    context,
    text::{clean, harmless},
    trace,
};

/// Whether this is the span of a call. Such spans are only for traces. If the log enabled them, they would be
/// created for every call, and few would ever be shown.
pub(crate) fn is_call_span(it: &Metadata<'_>) -> bool {
    it.is_span() && it.target() == trace::CALLS
}

/// Target of error lines, which already name the node, ward and request.
pub(crate) const ERROR_TARGET: &str = "wardkeep::error";

/// Formats a line with `inner`, and adds the call in which it was written, if any.
pub(crate) struct Line<F> {
    pub(crate) inner: F,
    pub(crate) format: LogFormat,
}

impl<S, N, F> FormatEvent<S, N> for Line<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        about: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.inner.format_event(about, Writer::new(&mut line), event)?;
        let line = one_line(line.trim_end_matches('\n'));
        let call = context::current().filter(|_| event.metadata().target() != ERROR_TARGET);
        let served = call.as_deref().and_then(|call| Some((call.served()?, call.request_id)));
        let Some(((method, ward, incarnation), request)) = served else { return writeln!(writer, "{line}") };
        match line.strip_prefix('{') {
            Some(rest) if self.format == LogFormat::Json => {
                let call = json!({
                    "method": method, "ward": ward, "incarnation": incarnation, "request": request.to_string()
                });
                writeln!(writer, "{{\"serving\":{call},{rest}")
            }
            _ => {
                // Escaped, because a peer sent it.
                let method = method.escape_debug();
                write!(writer, "{line} serving={method} ward={ward} incarnation={incarnation} ")?;
                writeln!(writer, "request={request}")
            }
        }
    }
}

/// Formats the fields of events and spans as text, without control sequences. The usual format escapes them in messages,
/// but not in a field such as `reason = %text`.
pub(crate) struct CleanFields;

impl<'writer> FormatFields<'writer> for CleanFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&clean(&text))
    }
}

/// Formats an event as `WARD: MESSAGE [error ID]`. Of errors, it writes only those with which a ward has ended: one fault
/// can fail any number of calls.
pub(crate) struct Brief;

impl<S, N> FormatEvent<S, N> for Brief
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let [mut ward, mut message, mut more] = [const { String::new() }; 3];
        let mut is_of_call = false;
        event.record(&mut |field: &tracing::field::Field, value: &dyn fmt::Debug| {
            let value = format!("{value:?}");
            match (field.name(), value.trim_matches('"')) {
                (_, "") => {}
                ("message", _) => message = value,
                ("request", _) => is_of_call = true,
                ("ward", name) => ward = format!("{name}: "),
                ("error.id", id) => more += &format!(" [error {id}]"),
                ("error", text) => more += &format!(" ({text})"),
                _ => {}
            }
        });
        if event.metadata().target() == "wardkeep::error" && (is_of_call || ward.is_empty()) {
            return Ok(());
        }
        writeln!(writer, "{}", clean(&format!("{ward}{message}{more}")))
    }
}

/// Keeps a line on one line, whoever wrote the texts in it. Escape characters are left alone: they are the
/// colours of the format itself. [`CleanFields`] has removed all others, and JSON escapes them.
fn one_line(line: &str) -> Cow<'_, str> {
    let shown = |c: char| if c == '\u{1b}' { c } else { harmless(c) };
    if line.chars().all(|c| shown(c) == c) {
        return Cow::Borrowed(line);
    }
    Cow::Owned(line.chars().map(shown).collect())
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(format!("unknown log format {other:?}; use text or json")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        sync::{Arc, Mutex},
    };

    use http::HeaderMap;
    use tokio::time::Instant;
    use tracing_subscriber::{EnvFilter, layer::SubscriberExt as _};
    use wardkeep_proto::context::{RequestContext, ServedBy};

    use super::*;
    use crate::telemetry::log_layer;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// The log lines that `work` writes.
    fn written(format: LogFormat, work: impl FnOnce()) -> String {
        written_with_colour(format, false, work)
    }

    fn written_with_colour(format: LogFormat, colour: bool, work: impl FnOnce()) -> String {
        let written = Written::default();
        let writer = written.clone();
        let log_layer = log_layer(format, colour, move || writer.clone(), EnvFilter::new("info"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(log_layer), work);
        String::from_utf8(written.0.lock().unwrap().clone()).unwrap()
    }

    fn call() -> RequestContext {
        let now = Instant::now();
        let mut call = RequestContext::from_headers("/a.B/C", &HeaderMap::new(), now);
        call.enter(ServedBy::new("n", "a \"quoted\" one", 7), now);
        call
    }

    #[test]
    fn a_line_written_in_a_call_names_the_call() {
        let call = call();
        let text = written(LogFormat::Text, || {
            tracing::info!("before");
            context::sync_scope(call.clone(), || tracing::info!(n = 5, "within"));
            context::sync_scope(call.clone(), || tracing::warn!(target: ERROR_TARGET, "an error"));
        });
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[0].ends_with("tests: before") && lines[2].ends_with("error: an error"), "{text}");
        let within = format!(
            "within n=5 serving=/a.B/C ward=a \"quoted\" one incarnation=7 request={}",
            call.request_id
        );
        assert!(lines[1].ends_with(&within), "{text}");
    }

    #[test]
    fn a_log_line_stays_one_line_whatever_it_contains() {
        let text = "a\r\n2030-01-01T00:00:00Z ERROR forged \0 \u{1b}[2J \u{202e}gnp.exe \u{2028} é";
        for format in [LogFormat::Text, LogFormat::Json] {
            let written = written(format, || tracing::info!(said = text, "{text}"));
            let lines =
                written.split(|c: char| c.is_control() || c == '\u{2028}').filter(|line| !line.is_empty());
            assert_eq!(lines.count(), 1, "{written:?}");
            assert!(written.contains('é') && !written.contains('\u{202e}'), "{written:?}");
        }
    }

    #[test]
    fn a_json_line_written_in_a_call_names_the_call() {
        let call = call();
        let text = written(LogFormat::Json, || {
            let span = tracing::info_span!("mine", x = 1);
            span.in_scope(|| context::sync_scope(call.clone(), || tracing::info!(n = 5, "within")));
        });
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["serving"]["request"], call.request_id.to_string());
        assert_eq!(
            (&line["serving"]["ward"], &line["serving"]["incarnation"]),
            (&"a \"quoted\" one".into(), &7.into())
        );
        assert_eq!(
            (&line["message"], &line["n"], &line["span"]["x"]),
            (&"within".into(), &5.into(), &1.into())
        );
    }

    #[test]
    fn a_log_without_trace_export_enables_no_call_spans() {
        written(LogFormat::Text, || {
            assert!(tracing::info_span!(target: trace::CALLS, "ward.call").is_disabled());
            assert!(!tracing::info_span!("mine").is_disabled());
        });
    }

    #[test]
    fn no_field_of_a_span_or_an_event_can_drive_a_terminal() {
        let text = "why\u{1b}[2J\u{1b}[8m\u{1b}]0;title\u{7}\u{9b}2J\nnot";
        for (format, colour) in [(LogFormat::Text, false), (LogFormat::Text, true), (LogFormat::Json, false)]
        {
            let log = written_with_colour(format, colour, || {
                let span =
                    tracing::info_span!("s", a = %text, b = text, c = ?text, later = tracing::field::Empty);
                span.record("later", tracing::field::display(text));
                let error = io::Error::other(text);
                span.in_scope(|| tracing::info!(d = %text, e = &error as &dyn std::error::Error, "{text}"));
            });
            let colours = if colour { &["0", "1", "2", "32"][..] } else { &[] };
            let plain = colours.iter().fold(log, |log, code| log.replace(&format!("\u{1b}[{code}m"), ""));
            assert!(!plain.trim_end().contains(char::is_control), "{plain:?}");
            assert!(plain.matches("why").count() >= 7, "{plain:?}");
        }
    }
}
