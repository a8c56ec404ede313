//! A record as a line of the access log. docs/reference/requests.md describes both formats.

use std::{
    borrow::Cow,
    io::Write as _,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use chrono::{Datelike as _, NaiveDateTime, SecondsFormat, Timelike as _};
use http::{HeaderValue, Method, Request, Uri, Version, header};
use serde::Serialize;
use tonic::body::Body;
use uuid::Uuid;
use wardkeep_config::proxy::AccessLogFormat;
use wardkeep_proto::{
    protocol::{
        self,
        http::{FORWARDED_FOR, hosts, items, named_route, ward_of},
    },
    requests::{self, SLOW, time},
    v1::{NotHedged, RequestAttempt},
};

use super::record::{Record, Target};
use crate::digits::{write_address, write_number, write_padded};

/// nginx logs this status if the caller has left, and readers of logs know it.
const CALLER_HAS_LEFT: u16 = 499;
/// The same if the server has closed the connection.
const CLOSED_WITHOUT_REPLY: u16 = 444;

/// What the log needs of the head of a request.
pub(super) struct Head {
    client: Option<IpAddr>,
    method: Method,
    uri: Uri,
    version: Version,
    host: Option<HeaderValue>,
    referer: Option<HeaderValue>,
    user_agent: Option<HeaderValue>,
    keeps_queries: bool,
}

impl Head {
    pub(super) fn of(
        request: &Request<Body>,
        peer: Option<IpAddr>,
        is_trusted: impl Fn(IpAddr) -> bool,
        keeps_queries: bool,
    ) -> Self {
        let headers = request.headers();
        // Each trusted proxy has added the address of its own caller. Anyone can have written those before.
        let mut client = peer;
        if peer.is_some_and(&is_trusted) {
            let mut earlier = Vec::from_iter(items(headers, &FORWARDED_FOR));
            while client.is_some_and(&is_trusted)
                && let Some(address) = earlier.pop().and_then(forwarded_address)
            {
                client = Some(address);
            }
        }
        Self {
            client,
            method: request.method().clone(),
            uri: request.uri().clone(),
            version: request.version(),
            host: headers.get(header::HOST).cloned(),
            referer: headers.get(header::REFERER).cloned(),
            user_agent: headers.get(header::USER_AGENT).cloned(),
            keeps_queries,
        }
    }

    fn query(&self) -> Option<&str> {
        if self.keeps_queries { self.uri.query() } else { None }
    }

    /// It has the query of the page before. Browsers send neither a password nor a fragment, but other clients do.
    fn referer(&self) -> Option<Cow<'_, [u8]>> {
        let is_end = |byte: &u8| *byte == b'#' || *byte == b'?' && !self.keeps_queries;
        let url = self.referer.as_ref()?.as_bytes().split(is_end).next()?;

        let start = url.windows(2).position(|pair| pair == b"//").map_or(0, |at| at + 2);
        let authority = url[start..].split(|byte| b"/?".contains(byte)).next()?;
        Some(match authority.iter().rposition(|byte| *byte == b'@') {
            Some(at) => [&url[..start], &url[start + at + 1..]].concat().into(),
            None => url.into(),
        })
    }
}

/// Some proxies add the port, such as Azure's Application Gateway.
fn forwarded_address(item: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(item).ok()?;
    let with_port = || text.parse().ok().map(|it: SocketAddr| it.ip());
    Some(text.trim_matches(['[', ']']).parse().ok().or_else(with_port)?.to_canonical())
}

fn status(record: &Record) -> u16 {
    match record.took {
        Some(_) => record.reply.http.unwrap_or(200),
        None if record.is_cut_off => CLOSED_WITHOUT_REPLY,
        None => CALLER_HAS_LEFT,
    }
}

pub(super) fn line(format: AccessLogFormat, record: &Record, head: &Head) -> Vec<u8> {
    let mut line = Vec::with_capacity(1_024);
    match format {
        AccessLogFormat::Json => json(&mut Object::new(&mut line), record, head),
        AccessLogFormat::Combined => combined(&mut line, record, head),
    }
    line.push(b'\n');
    line
}

fn combined(line: &mut Vec<u8>, record: &Record, head: &Head) {
    match head.client {
        Some(client) => write_address(line, client),
        None => line.push(b'-'),
    }
    line.extend_from_slice(b" - - [");
    write_time(line, record.started_at().naive_utc());
    line.extend_from_slice(b" +0000] \"");
    line.extend_from_slice(head.method.as_str().as_bytes());
    line.push(b' ');
    escaped(line, head.uri.path().as_bytes());
    if let Some(query) = head.query() {
        line.push(b'?');
        escaped(line, query.as_bytes());
    }

    let status = status(record);
    _ = write!(line, " {:?}\" {status} {}", head.version, record.reply_bytes);
    for text in [head.referer().as_deref(), head.user_agent.as_ref().map(HeaderValue::as_bytes)] {
        line.extend_from_slice(b" \"");
        escaped(line, text.unwrap_or(b"-"));
        line.push(b'"');
    }
}

/// `31/Jan/2026:12:00:00`. A format string would be read again for each line.
fn write_time(line: &mut Vec<u8>, at: NaiveDateTime) {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    write_padded::<2>(line, at.day());
    line.push(b'/');
    line.extend_from_slice(MONTHS[at.month0() as usize].as_bytes());
    line.push(b'/');
    write_number(line, at.year().unsigned_abs().into());
    for part in [at.hour(), at.minute(), at.second()] {
        line.push(b':');
        write_padded::<2>(line, part);
    }
}

/// As nginx escapes them.
fn escaped(line: &mut Vec<u8>, text: &[u8]) {
    for byte in text {
        match byte {
            b'"' | b'\\' | ..b' ' | 0x7f.. => _ = write!(line, "\\x{byte:02X}"),
            _ => line.push(*byte),
        }
    }
}

fn json(line: &mut Object<'_>, record: &Record, head: &Head) {
    line.add_plain("timestamp", &record.started_at().to_rfc3339_opts(SecondsFormat::Millis, true));
    line.add_some("client.address", head.client);
    line.add_some(
        "user_agent.original",
        head.user_agent.as_ref().map(|it| String::from_utf8_lossy(it.as_bytes())),
    );
    match &record.target {
        Target::Http { .. } => of_http(line, record, head),
        Target::Grpc(path) => {
            line.add_plain("rpc.system.name", "grpc");
            line.add_some("rpc.status_code", record.reply.code.map(|code| code.name()));
            // As in OpenTelemetry's conventions up to 1.37.
            line.add("rpc.system", "grpc");
            line.add("rpc.service", record.service());
            line.add("rpc.method", protocol::short_name(path));
            line.add_some("rpc.grpc.status_code", record.reply.code.map(|code| code as i32));
        }
    }
    line.add("http.request.body.size", record.request_bytes);
    line.add("http.response.body.size", record.reply_bytes);
    line.add_seconds("http.server.request.duration", record.lasted);
    line.add_some("http.request.header.x-request-id", some(&record.forwarded_id).map(|id| [id]));
    line.add_some("trace_id", some(&record.trace_id));

    let attempts = record.attempt_messages();
    line.add_plain("wardkeep.id", record.id.hyphenated().encode_lower(&mut Uuid::encode_buffer()));
    line.add_word("wardkeep.outcome", "REQUEST_OUTCOME_", record.outcome().as_str_name());
    line.add_some("wardkeep.error_id", record.reply.error.as_ref().and_then(|error| some(&error.0)));
    line.add_seconds("wardkeep.queued", requests::queued(record.took(), &attempts));
    if record.took() >= SLOW && record.not_hedged != NotHedged::Unspecified {
        line.add_word("wardkeep.not_hedged", "NOT_HEDGED_", record.not_hedged.as_str_name());
    }
    if let would_have @ Some(_) = record.would_have_with_nodes() {
        line.add("wardkeep.would_have", requests::would_have_words(would_have));
    }
    line.key("wardkeep.attempts");
    line.text.push(b'[');
    for (index, attempt) in attempts.iter().enumerate() {
        line.text.extend((index > 0).then_some(b','));
        of_attempt(&mut Object::new(line.text), attempt);
    }
    line.text.push(b']');
}

fn of_http(line: &mut Object<'_>, record: &Record, head: &Head) {
    let version = match head.version {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2",
        _ => "1.1",
    };
    let host = head.uri.host().or_else(|| head.host.as_ref()?.to_str().ok().map(hosts::name_in));
    let route = record.call_path().and_then(named_route).and_then(|route| route.get(route.find('/')?..));

    line.add_plain("network.protocol.version", version);
    line.add_some("server.address", host);
    line.add("http.request.method", head.method.as_str());
    line.add("url.path", head.uri.path());
    line.add_some("url.query", head.query());
    line.add_some("http.route", route);
    line.add_some(
        "http.request.header.referer",
        head.referer().as_deref().map(|it| [String::from_utf8_lossy(it)]),
    );
    line.add("http.response.status_code", status(record));
    line.add_some("wardkeep.ward", ward_of(record.service()));
}

fn of_attempt(object: &mut Object<'_>, attempt: &RequestAttempt) {
    object.add_word("reason", "ATTEMPT_REASON_", attempt.reason().as_str_name());
    object.add("member", &attempt.member);
    object.add_some("copy", (attempt.copy > 0).then_some(attempt.copy));
    object.add_some("release", (attempt.release > 0).then_some(attempt.release));
    object.add_seconds("duration", time(attempt.took));
    object.add_word("ending", "ATTEMPT_ENDING_", attempt.ending().as_str_name());
}

fn some(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// A JSON object, which is closed when this is dropped. Its keys are most of a line, and need no escaping.
struct Object<'a> {
    text: &'a mut Vec<u8>,
    separator: u8,
}

impl<'a> Object<'a> {
    fn new(text: &'a mut Vec<u8>) -> Self {
        Self { text, separator: b'{' }
    }

    #[inline(always)]
    fn key(&mut self, key: &str) {
        self.text.extend_from_slice(&[self.separator, b'"']);
        self.text.extend_from_slice(key.as_bytes());
        self.text.extend_from_slice(b"\":");
        self.separator = b',';
    }

    /// Adds a text of our own, which needs no escaping.
    #[inline]
    fn add_plain(&mut self, key: &str, text: &str) {
        self.key(key);
        self.text.push(b'"');
        self.text.extend_from_slice(text.as_bytes());
        self.text.push(b'"');
    }

    #[inline]
    fn add_seconds(&mut self, key: &str, time: Duration) {
        self.key(key);
        write_number(self.text, time.as_secs());
        self.text.push(b'.');
        write_padded::<6>(self.text, time.subsec_micros());
    }

    #[inline]
    fn add(&mut self, key: &str, value: impl Serialize) {
        self.key(key);
        // Memory takes everything.
        _ = serde_json::to_writer(&mut *self.text, &value);
    }

    fn add_some(&mut self, key: &str, value: Option<impl Serialize>) {
        if let Some(value) = value {
            self.add(key, value);
        }
    }

    /// Adds the value of a protobuf enum.
    fn add_word(&mut self, key: &str, prefix: &str, name: &str) {
        let word = name.strip_prefix(prefix).unwrap_or(name);
        self.add_plain(key, word);
        let end = self.text.len() - 1;
        self.text[end - word.len()..end].make_ascii_lowercase();
    }
}

impl Drop for Object<'_> {
    fn drop(&mut self) {
        self.text.push(b'}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(format: AccessLogFormat, peer: &str, keeps_queries: bool) -> String {
        let request = Request::get("/a\"b?token=secret")
            .header("x-forwarded-for", "192.0.2.66, 192.0.2.1:51000, [::1]:80, 127.0.0.2")
            .header("referer", "http://me:hidden@shop.test/?key=secret#hidden")
            .header("cookie", "sid=hidden")
            .header("user-agent", &b"x\" 200 \\ \t\xff"[..]);
        let request = request.body(Body::empty()).unwrap();
        let head = Head::of(&request, peer.parse().ok(), |it| it.is_loopback(), keeps_queries);
        let record = Record::new(Target::Http { path: String::new(), call_path: None });
        String::from_utf8(line(format, &record, &head)).unwrap()
    }

    #[test]
    fn what_a_caller_sends_stays_in_its_field() {
        let combined = logged(AccessLogFormat::Combined, "127.0.0.1", false);
        let end = r#"+0000] "GET /a\x22b HTTP/1.1" 499 0 "http://shop.test/" "x\x22 200 \x5C \x09\xFF""#;
        assert!(combined.starts_with("192.0.2.1 - - [") && combined.trim_end().ends_with(end), "{combined}");

        let json: serde_json::Value = logged(AccessLogFormat::Json, "192.0.2.9", false).parse().unwrap();
        assert_eq!(json["client.address"], "192.0.2.9");
        assert_eq!(json["user_agent.original"], "x\" 200 \\ \t\u{fffd}");
    }

    #[test]
    fn queries_are_logged_only_if_that_is_set_and_cookies_and_passwords_never() {
        for format in [AccessLogFormat::Json, AccessLogFormat::Combined] {
            assert!(!logged(format, "", false).contains("secret"));
            let with_queries = logged(format, "", true);
            assert!(with_queries.matches("secret").count() == 2 && !with_queries.contains("hidden"));
        }
    }
}
