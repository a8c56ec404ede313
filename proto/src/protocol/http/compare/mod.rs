//! In what two HTTP replies differ: status, some headers, and the content after decompression. JSON is compared by its
//! fields, other text by its lines, and the rest by its bytes.
//!
//! The first reply is the measure: a header or a field that only the second has is no difference. No name has any content in it.

mod html;
mod json;
mod text;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
};

use flate2::read::{MultiGzDecoder, ZlibDecoder};
use http::{HeaderMap, header};
use url::Url;

use super::{
    assets::Links,
    message::{HttpReply, HttpRequest},
};
use crate::{fields::SHAPE, v1::DifferenceKind as Kind};

const STATUS: &str = "@status";
const REPLY: &str = "@reply";

/// The headers that change what a browser or a cache does.
const COMPARED: [&str; 12] = [
    "access-control-allow-credentials",
    "access-control-allow-origin",
    "allow",
    "cache-control",
    "content-disposition",
    "content-language",
    "content-range",
    "content-security-policy",
    "location",
    "strict-transport-security",
    "www-authenticate",
    "x-frame-options",
];

/// Larger contents are not compared.
const MAX_CONTENT_BYTES: u64 = 16 << 20;

/// A whole reply.
pub struct Reply {
    status: u32,
    headers: HeaderMap,
    content: Vec<u8>,
}

impl Reply {
    /// `None` if what was `sent` cannot be decompressed.
    pub fn read(head: &HttpReply, sent: Vec<u8>) -> Option<Self> {
        let headers = head.headers.clone();
        let encoding = headers.get(header::CONTENT_ENCODING).map(|it| it.as_bytes().to_ascii_lowercase());
        let content = match encoding.as_deref() {
            _ if sent.is_empty() => sent,
            None | Some(b"identity") => sent,
            Some(b"gzip" | b"x-gzip") => decompressed(MultiGzDecoder::new(&sent[..]))?,
            Some(b"deflate") => decompressed(ZlibDecoder::new(&sent[..]))?,
            Some(_) => return None,
        };
        Some(Self { status: head.status.as_u16().into(), headers, content })
    }

    /// Such as `text/html`.
    fn media_type(&self) -> String {
        let value =
            self.headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok()).unwrap_or_default();
        value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
    }

    /// All values of a header, without their tokens.
    fn values(&self, name: &str) -> Vec<String> {
        let values = self.headers.get_all(name).iter();
        values.map(|value| text::without_noise(&String::from_utf8_lossy(value.as_bytes()))).collect()
    }

    /// The name of each cookie, alone and with each of the flags that protect it.
    fn cookies(&self) -> BTreeSet<(String, String)> {
        let mut cookies = BTreeSet::new();
        for cookie in self.values("set-cookie") {
            let name = cookie.split('=').next().unwrap_or_default();
            let attributes = cookie.split(';').skip(1).map(|it| it.trim().to_ascii_lowercase());
            let flags =
                attributes.filter(|it| it == "secure" || it == "httponly" || it.starts_with("samesite="));
            cookies.extend(flags.chain([String::new()]).map(|flag| (name.to_owned(), flag)));
        }
        cookies
    }

    /// What is different in another reply. The names follow the rules of [`fields`](crate::fields).
    pub fn differences(&self, other: &Self) -> BTreeMap<String, Kind> {
        if self.status != other.status {
            return [(STATUS.to_owned(), Kind::Statuses)].into();
        }
        let mut found = all_of(Kind::Headers, self.differences_in_headers(other));
        if self.content != other.content {
            found.extend(self.differences_in_content(other));
        }
        found
    }

    fn differences_in_headers(&self, other: &Self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for name in COMPARED {
            let (ours, theirs) = (self.values(name), other.values(name));
            if ours.is_empty() || ours == theirs {
                continue;
            }
            found.insert(format!("@headers.{name}"));
            if theirs.is_empty() {
                found.insert(format!("@headers.{name}{SHAPE}"));
            }
        }
        if !self.cookies().is_subset(&other.cookies()) {
            found.insert("@headers.set-cookie".to_owned());
        }
        if self.media_type() != other.media_type() {
            found.insert("@headers.content-type".to_owned());
        }
        found
    }

    fn differences_in_content(&self, other: &Self) -> BTreeMap<String, Kind> {
        let in_json = if self.is_json() { json::differences(&self.content, &other.content) } else { None };
        let is_text = in_json.is_none() && self.is_text();
        if (200..300).contains(&self.status) && other.is_empty() && !self.is_empty() {
            let name = if is_text { text::TEXT } else { REPLY };
            return all_of(Kind::Empty, [name.to_owned(), format!("{name}{SHAPE}")]);
        }
        match in_json {
            Some(found) => found,
            None if is_text => all_of(Kind::Text, text::differences(&self.content, &other.content)),
            None => all_of(Kind::Files, [REPLY.to_owned()]),
        }
    }

    fn is_json(&self) -> bool {
        self.media_type().ends_with("json")
    }

    fn is_html(&self) -> bool {
        self.media_type().contains("html")
    }

    fn is_text(&self) -> bool {
        self.media_type().starts_with("text/")
            || str::from_utf8(&self.content).is_ok_and(|text| !text.contains('\0'))
    }

    fn is_empty(&self) -> bool {
        match self.content.trim_ascii() {
            b"" => true,
            b"[]" | b"null" => self.is_json(),
            content => self.is_html() && html::is_blank(content),
        }
    }

    fn text(&self) -> String {
        text::without_noise(&String::from_utf8_lossy(&self.content))
    }

    /// How many lines of text are different in another reply.
    pub fn changed_lines(&self, other: &Self) -> usize {
        text::changed_lines(&self.text(), &other.text())
    }

    /// The part that a difference with this name is about. Unlike the name, it has content in it.
    pub fn excerpt(&self, name: &str) -> String {
        match name.trim_end_matches(SHAPE).strip_prefix("@headers.") {
            Some("set-cookie") => {
                Vec::from_iter(self.cookies().iter().map(|(name, flag)| format!("{name} {flag}"))).join("\n")
            }
            Some(header) => self.values(header).join("\n"),
            None if self.is_json() => json::excerpt(&self.content, name).unwrap_or_else(|| self.text()),
            None if self.is_text() => self.text(),
            None => format!(
                "{} bytes with the hash {:016x}",
                self.content.len(),
                crate::stable_hash::hash(&self.content)
            ),
        }
    }

    /// What it leads a browser to, as the reply to this request.
    pub fn links(&self, request: &HttpRequest) -> Option<Links> {
        let host = request.headers.get(header::HOST)?.to_str().ok()?;
        let url = Url::parse(&format!("http://{host}{}", request.path())).ok()?;
        if (300..400).contains(&self.status) {
            let location = url.join(self.headers.get(header::LOCATION)?.to_str().ok()?).ok()?;
            return Some(Links { redirect: html::target_at(&url, &location), ..Links::default() });
        }
        self.is_html().then(|| html::links(&self.content, &url))
    }
}

fn all_of(kind: Kind, names: impl IntoIterator<Item = String>) -> BTreeMap<String, Kind> {
    names.into_iter().map(|name| (name, kind)).collect()
}

fn decompressed(decoder: impl Read) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    let length = decoder.take(MAX_CONTENT_BYTES + 1).read_to_end(&mut content).ok()?;
    (length as u64 <= MAX_CONTENT_BYTES).then_some(content)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::protocol::http::envelope::read_fields;

    fn reply(status: u32, headers: &str, content: impl Into<Vec<u8>>) -> Reply {
        let status = u16::try_from(status).unwrap().try_into().unwrap();
        let headers = read_fields(&headers.to_owned().into()).unwrap();
        Reply::read(&HttpReply { status, headers, ..HttpReply::default() }, content.into()).unwrap()
    }

    fn names(one: &Reply, other: &Reply) -> String {
        Vec::from_iter(one.differences(other).into_keys()).join(" ")
    }

    #[test]
    fn status_and_chosen_headers_are_compared() {
        let of = |one, other| names(&reply(302, one, ""), &reply(302, other, ""));
        assert_eq!(names(&reply(200, "", "a"), &reply(404, "", "b")), "@status");
        assert_eq!(
            of("location:/a\nserver:old\netag:1", "location:/b\nserver:new\netag:2"),
            "@headers.location"
        );
        assert_eq!(
            of("x-frame-options:DENY", ""),
            "@headers.x-frame-options @headers.x-frame-options.@shape"
        );
        assert_eq!(of("content-type:text/html", "content-type:Text/HTML; charset=utf-8\nallow:GET"), "");
        assert_eq!(of("content-type:text/html", "content-type:text/plain"), "@headers.content-type");
        assert_eq!(of("set-cookie:id=1; HttpOnly", "set-cookie:id=2; httponly; Secure\nset-cookie:b=1"), "");
        assert_eq!(of("set-cookie:id=1; HttpOnly", "set-cookie:id=1"), "@headers.set-cookie");
    }

    #[test]
    fn json_is_compared_by_fields_after_decompression() {
        let json = "content-type:application/json\n";
        let of = |one: &str, other: &str| {
            let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            packed.write_all(other.as_bytes()).unwrap();
            let packed = reply(200, &format!("{json}content-encoding:gzip"), packed.finish().unwrap());
            names(&reply(200, json, one), &packed)
        };
        assert_eq!(of(r#"{"a":1,"b":0.3}"#, r#"{ "b": 0.30000000000000004, "a": 1.0, "new": 2 }"#), "");
        assert_eq!(of(r#"{"items":[{"price":1}]}"#, r#"{"items":[{"price":2}]}"#), "items.price");
        assert_eq!(of(r#"{"id":9007199254740993}"#, r#"{"id":9007199254740992}"#), "id");
        assert_eq!(of(r#"{"a":1,"b":1}"#, r#"{"a":"1"}"#), "a a.@shape b b.@shape");
        assert_eq!(of(r#"{"tags":["x","y"]}"#, r#"{"tags":["y","x"]}"#), "tags.@order");
        assert_eq!(of(r#"{"jane@example.com":{"age":1}}"#, r#"{"jane@example.com":{"age":2}}"#), "{id}.age");
        assert_eq!(of(r#"[{"a":1,"b":1}]"#, r#"[{"a":1},{"a":2}]"#), "@reply b b.@shape");
        assert_eq!(of("[1,2]", "[1,2,3]"), "@reply");
        assert_eq!(of(r#"{"a":1}"#, "oops"), "@reply");
    }

    #[test]
    fn an_empty_page_and_a_lost_field_are_told_from_other_text_and_values() {
        for (media_type, one, other, kind) in [
            ("text/html", "<p>a</p>", "<p>b</p>", Kind::Text),
            ("text/html", "<p>a</p>", "<p></p>", Kind::Empty),
            ("application/json", "[1]", "[]", Kind::Empty),
            ("application/json", r#"{"a":1}"#, r#"{"a":null}"#, Kind::Values),
            ("application/json", r#"{"a":1}"#, r#"{"a":"1"}"#, Kind::LostField),
            ("application/json", r#"{"a":1}"#, r#"{"b":1}"#, Kind::LostField),
            ("application/json", r#"{"17":1}"#, r#"{"18":1}"#, Kind::Values),
            ("image/png", "\0a", "\0b", Kind::Files),
        ] {
            let [old, new] = [one, other].map(|it| reply(200, &format!("content-type:{media_type}"), it));
            assert_eq!(
                BTreeSet::from_iter(old.differences(&new).into_values()),
                [kind].into(),
                "{one} {other}"
            );
        }
    }

    #[test]
    fn text_is_compared_by_lines_without_tokens_and_dates() {
        let of = |one: &str, other: &str| names(&reply(200, "", one), &reply(200, "", other));
        for (one, other) in [
            ("value=\"q8ZfT0aK3mXw7LpB2sVdR9\"", "value=\"Hh4nY1cU6eJo5GtA0iWbN3\""),
            ("value=\"q8Zf-Ta_3mXw7LpB2sV-dR9\"", "value=\"_Hh4nY1cU6eJo5GtA0iWbN3\""),
            ("<script nonce=\"a+b/c==\">", "<script nonce=\"Zz-9_q\">"),
            ("at 2026-12-29T14:03:59.123Z", "at 2026-12-30T09:00:00.5Z"),
            ("Tue, 29 Dec 2026 14:03:59 GMT", "Tue, 29 Dec 2026 14:04:00 GMT"),
            ("0193b1c4-7d2e-7c11-9e0a-3f5d8b2a6c10", "11111111-aaaa-4bbb-8ccc-222222222222"),
            ("/assets/index-BxK3f9aZ.js", "/assets/index-0c1d2e3f.js"),
        ] {
            assert_eq!(of(one, other), "", "{one}");
        }
        assert_eq!(of("a\ntotal: 10\nc", "a\ntotal: 12\nc"), "@text.line2");
        assert_eq!(of("a\n10 in stock", "a\n10 sold"), "@text.line2 @text.line2.@shape");
        assert_ne!(of("value=\"express-delivery-by-noon\"", "value=\"express-delivery-by-night\""), "");
        assert_eq!(of("a\nb\nc", "a\nc"), "@text");
        assert_eq!(names(&reply(200, "", [0, 1]), &reply(200, "", [0, 2])), "@reply");
    }
}
