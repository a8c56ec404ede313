//! `deploy --requests` for HTTP: reads paths, URLs and JSON objects. Only the path and the host of a URL count, and nothing is dialled.

use std::{collections::BTreeMap, fs::File, path::Path};

use http::{HeaderMap, HeaderName, HeaderValue, header, uri::PathAndQuery};
use serde::Deserialize;
use url::{Position, Url};
use wardkeep_config::input;
use wardkeep_proto::{
    protocol::http::{envelope::write_fields, is_excepted, message::HttpRequest, remove_hop_by_hop},
    v1::SuppliedRequest,
};
use wardkeep_server::deploys::{MAX_SUPPLIED, MAX_SUPPLIED_BYTES};

const FORM: &str =
    r#"write a path such as /about, a URL, or {"path": "/about", "headers": {"Cookie": "..."}}"#;

/// The first line of a list from a spreadsheet.
const HEADINGS: [&str; 5] = ["url", "urls", "path", "paths", "address"];

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    method: Option<String>,
    #[serde(alias = "url")]
    path: Option<String>,
    headers: Option<BTreeMap<String, String>>,
}

/// `once` has the ward's patterns. The error says in one line what is wrong, and where.
pub(super) fn read(file: &Path, once: &[String]) -> Result<Vec<SuppliedRequest>, String> {
    let name = file.display();
    let text = File::open(file)
        .and_then(|it| input::text(it, MAX_SUPPLIED_BYTES))
        .map_err(|why| format!("{name}: {why}"))?;
    let requests = parse(&text, once).map_err(|(line, why)| format!("{name}, line {line}: {why}"))?;
    if requests.is_empty() {
        return Err(format!("{name}: it has no requests; {FORM}"));
    }
    Ok(requests)
}

fn parse(text: &str, once: &[String]) -> Result<Vec<SuppliedRequest>, (usize, String)> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut requests = Vec::new();
    let mut rest = text.as_str();
    loop {
        // Objects may also be in an array.
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || "[],\u{feff}\u{200b}".contains(c));
        if rest.is_empty() {
            return Ok(requests);
        }
        let before = &text[..text.len() - rest.len()];
        let at_line = |why: String| (before.matches('\n').count() + 1, why);

        let Some(line) = next_line(&mut rest).map_err(at_line)? else { continue };
        let request = line.request(once).map_err(at_line)?;
        if !requests.contains(&request) {
            requests.push(request);
        }
        if requests.len() > MAX_SUPPLIED {
            return Err(at_line(format!(
                "there are more than {MAX_SUPPLIED} requests; a few for each route are enough"
            )));
        }
    }
}

/// Takes a JSON value or a line of text. `None` for a comment or a heading.
fn next_line(rest: &mut &str) -> Result<Option<Line>, String> {
    let mut text = rest.lines().next().unwrap_or_default().to_owned();
    if rest.starts_with(['{', '"']) {
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<serde_json::Value>();
        let value =
            values.next().and_then(Result::ok).ok_or_else(|| format!("this is not valid JSON; {FORM}"))?;
        *rest = &rest[values.byte_offset()..];
        match value {
            serde_json::Value::String(quoted) => text = quoted,
            object => {
                return serde_json::from_value(object).map(Some).map_err(|why| format!("{why}; {FORM}"));
            }
        }
    } else {
        *rest = &rest[text.len()..];
    }
    let is_request = !text.starts_with('#') && !HEADINGS.contains(&text.trim().to_lowercase().as_str());
    Ok(is_request.then(|| Line { path: Some(text), ..Line::default() }))
}

impl Line {
    fn request(self, once: &[String]) -> Result<SuppliedRequest, String> {
        let text = format!("{} {}", self.method.unwrap_or_default(), self.path.unwrap_or_default());
        let words = Vec::from_iter(
            text.split_whitespace().take_while(|it| !it.starts_with('#') && !it.starts_with("HTTP/")),
        );
        let (method, address) = match words[..] {
            [address] => ("GET".to_owned(), address),
            [verb, address] if verb.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
                (verb.to_uppercase(), address)
            }
            _ => return Err(format!("{FORM}; a space in a path is %20")),
        };

        let is_path = address.starts_with('/');
        let url =
            Url::parse(&if is_path { format!("http://localhost{address}") } else { address.to_owned() });
        let url = url.ok().filter(|it| matches!(it.scheme(), "http" | "https")).ok_or(FORM)?;
        let target = url[Position::BeforePath..Position::AfterQuery].to_owned();
        let parsed: PathAndQuery = target.parse().map_err(|why| format!("{why}; {FORM}"))?;
        if method != "GET" && method != "HEAD" {
            return Err(format!(
                "both releases get each request many times, so it must be a GET or HEAD, not {method:.20}"
            ));
        }
        if is_excepted(once, url.path()) {
            return Err(
                "the ward has this path in `once`, so it must not be repeated; remove the line".to_owned()
            );
        }

        let host = (!is_path)
            .then(|| ("host".to_owned(), url[Position::BeforeHost..Position::AfterPort].to_owned()));
        let headers = headers(host.into_iter().chain(self.headers.unwrap_or_default()))?;
        let visit = HttpRequest::get(parsed, headers);
        if visit.is_long_poll() {
            return Err(
                "this looks like a long poll, which would take messages from its user; remove the line"
                    .to_owned(),
            );
        }
        Ok(SuppliedRequest { method, target, headers: write_fields(&visit.headers).into() })
    }
}

fn headers(pairs: impl Iterator<Item = (String, String)>) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let wrong = || format!("the header {name:.40?} is not valid");
        let pair = HeaderName::try_from(name.trim()).ok().zip(HeaderValue::try_from(value.trim()).ok());
        let (key, value) = pair.ok_or_else(wrong)?;
        headers.try_insert(key, value).map_err(|_| wrong())?;
    }
    remove_hop_by_hop(&mut headers);
    headers.remove(header::CONTENT_LENGTH);
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<String>, (usize, String)> {
        let line = |it: SuppliedRequest| {
            format!("{} {} {}", it.method, it.target, String::from_utf8_lossy(&it.headers)).trim().to_owned()
        };
        Ok(parse(text, &["/logout".to_owned()])?.into_iter().map(line).collect())
    }

    #[test]
    fn paths_urls_and_objects_can_be_mixed() {
        let text = "URL\r\n# pages\r\n / \r\n\r\nhead /größe?a=1#top HTTP/1.1\rhttps://me:pw@Shop.test:8443\n/\n\
            [\"/b\", {\"url\": \"/c\",\n \"headers\": {\"Cookie\": \"a=1\"}}]";
        let expected = [
            "GET /",
            "HEAD /gr%C3%B6%C3%9Fe?a=1",
            "GET / host:shop.test:8443",
            "GET /b",
            "GET /c cookie:a=1",
        ];
        assert_eq!(read(text).unwrap(), expected);
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        for (line, why) in [
            ("about", "write a path"),
            ("/a b", "%20"),
            ("POST /orders", "GET or HEAD"),
            ("/socket.io/?sid=a", "long poll"),
            ("/Logout/", "`once`"),
            ("file:///a", "write a path"),
            (r#"{"path": "/", "body": ""}"#, "unknown field `body`"),
            (r#"{"path": "/", "headers": {"a": "1\nb:2"}}"#, "header \"a\""),
            ("{", "not valid JSON"),
        ] {
            let (number, error) = read(&format!("/\n\n{line}")).unwrap_err();
            assert!(number == 3 && error.contains(why), "{line}: {error}");
        }
    }
}
