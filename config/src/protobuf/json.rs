//! Writes messages as protobuf JSON. Never fails: an `Any` of unknown type, or with bytes that are not of its
//! type, is written as type and base64, and a value that protobuf JSON cannot express as its plain fields.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MapKey, ReflectMessage as _, Value};
use serde_json::{Map, Value as Json, json};
use wardkeep_proto::text::harmless;

/// `Any`s can be nested without end. One that is nested deeper than this is written as base64.
const MAX_DEPTH: usize = 100;

/// Writes messages. Looks up the types of `Any`s in a pool.
pub struct Writer<'a> {
    types: &'a DescriptorPool,
    depth: usize,
    /// Types that were not in the pool.
    pub missing: BTreeSet<String>,
}

impl<'a> Writer<'a> {
    pub fn new(types: &'a DescriptorPool) -> Self {
        Self { types, depth: 0, missing: BTreeSet::new() }
    }

    pub fn message(&mut self, message: &DynamicMessage) -> Json {
        self.depth += 1;
        let shown = self.shown(message);
        self.depth -= 1;
        shown
    }

    fn shown(&mut self, message: &DynamicMessage) -> Json {
        let described = message.descriptor();
        match described.full_name() {
            "google.protobuf.Any" => {
                let part = |name| message.get_field_by_name(name);
                let url = part("type_url").and_then(|it| it.as_str().map(str::to_owned)).unwrap_or_default();
                let bytes = part("value").and_then(|it| it.as_bytes().cloned()).unwrap_or_default();
                self.any(&url, &bytes)
            }
            "google.protobuf.DoubleValue" | "google.protobuf.FloatValue" => {
                message.get_field_by_number(1).map_or(Json::Null, |value| self.value(&value, &Kind::Double))
            }
            // Fails for values that protobuf JSON cannot express, such as the year 10000.
            name if has_special_form(name) => {
                serde_json::to_value(message).unwrap_or_else(|_| Json::Object(self.fields(message)))
            }
            _ => Json::Object(self.fields(message)),
        }
    }

    /// Writes the content of an `Any`, together with its type.
    pub fn any(&mut self, url: &str, bytes: &[u8]) -> Json {
        if url.is_empty() && bytes.is_empty() {
            return json!({});
        }
        let name = url.rsplit('/').next().unwrap_or_default();
        let described = self.types.get_message_by_name(name);
        if described.is_none() && !name.is_empty() {
            self.missing.insert(name.to_owned());
        }
        let held = described
            .filter(|_| self.depth < MAX_DEPTH)
            .and_then(|described| DynamicMessage::decode(described, bytes).ok());
        let Some(held) = held else {
            return json!({ "@type": url, "value": BASE64_STANDARD.encode(bytes) });
        };
        let mut shown = Map::from_iter([("@type".to_owned(), url.into())]);
        match self.message(&held) {
            Json::Object(fields) if !has_special_form(name) && name != "google.protobuf.Any" => {
                shown.extend(fields)
            }
            value => _ = shown.insert("value".to_owned(), value),
        }
        Json::Object(shown)
    }

    fn fields(&mut self, message: &DynamicMessage) -> Map<String, Json> {
        let mut shown = Map::new();
        for field in message.descriptor().fields() {
            // prost-reflect takes -0.0 for the default.
            let is_signed = || match *message.get_field(&field) {
                Value::F64(it) => it.is_sign_negative() && it == 0.0,
                Value::F32(it) => it.is_sign_negative() && it == 0.0,
                _ => false,
            };
            if message.has_field(&field) || matches!(field.kind(), Kind::Double | Kind::Float) && is_signed()
            {
                shown.insert(
                    field.json_name().to_owned(),
                    self.value(&message.get_field(&field), &field.kind()),
                );
            }
        }
        for (extension, value) in message.extensions() {
            shown.insert(extension.json_name().to_owned(), self.value(value, &extension.kind()));
        }
        shown
    }

    fn value(&mut self, value: &Value, kind: &Kind) -> Json {
        match value {
            Value::Bool(it) => (*it).into(),
            Value::I32(it) => (*it).into(),
            Value::U32(it) => (*it).into(),
            // Protobuf JSON writes these as strings, because many JSON parsers lose precision above 2^53.
            Value::I64(it) => it.to_string().into(),
            Value::U64(it) => it.to_string().into(),
            // By way of its shortest text. A direct conversion would turn 0.1 into 0.10000000149011612.
            Value::F32(it) => float(it.to_string().parse().unwrap_or_else(|_| f64::from(*it))),
            Value::F64(it) => float(*it),
            Value::String(it) => it.as_str().into(),
            Value::Bytes(it) => BASE64_STANDARD.encode(it).into(),
            Value::EnumNumber(number) => match kind.as_enum() {
                Some(of) if of.full_name() == "google.protobuf.NullValue" => Json::Null,
                Some(of) => of.get_value(*number).map_or((*number).into(), |value| value.name().into()),
                None => (*number).into(),
            },
            Value::Message(it) => self.message(it),
            Value::List(items) => items.iter().map(|item| self.value(item, kind)).collect(),
            Value::Map(entries) => {
                let Some(of) = kind.as_message().map(|entry| entry.map_entry_value_field().kind()) else {
                    return Json::Null;
                };
                let key = |key: &MapKey| match key {
                    MapKey::String(it) => it.clone(),
                    bool_or_number => Value::from(bool_or_number.clone()).to_string(),
                };
                let sorted: BTreeMap<_, _> = entries.iter().map(|(k, value)| (key(k), value)).collect();
                sorted.into_iter().map(|(key, value)| (key, self.value(value, &of))).collect()
            }
        }
    }
}

fn float(value: f64) -> Json {
    match value {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        value => serde_json::Number::from_f64(value).map_or("NaN".into(), Json::Number),
    }
}

/// Whether protobuf JSON has a special form for this type. None of these types can contain an `Any`.
fn has_special_form(name: &str) -> bool {
    const OWN: [&str; 16] = [
        "Timestamp",
        "Duration",
        "Struct",
        "Value",
        "ListValue",
        "FieldMask",
        "Empty",
        "DoubleValue",
        "FloatValue",
        "Int64Value",
        "UInt64Value",
        "Int32Value",
        "UInt32Value",
        "BoolValue",
        "StringValue",
        "BytesValue",
    ];
    name.strip_prefix("google.protobuf.").is_some_and(|name| OWN.contains(&name))
}

/// Formats JSON on one line, or indented if `pretty`. Escapes characters that could drive a terminal (see
/// [`harmless`]).
pub fn text(value: &Json, pretty: bool) -> String {
    let text = if pretty { format!("{value:#}") } else { value.to_string() };
    let is_escaped = |c: char| c != char::REPLACEMENT_CHARACTER && harmless(c) == char::REPLACEMENT_CHARACTER;
    if !text.chars().any(is_escaped) {
        return text;
    }
    text.chars().fold(String::with_capacity(text.len()), |mut text, c| {
        if is_escaped(c) {
            text.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            text.push(c);
        }
        text
    })
}

#[cfg(test)]
mod tests {
    use prost_types::{Any, Duration, Timestamp, Value as Free, value::Kind as Held};

    use super::*;

    fn shown(url: &str, bytes: &[u8]) -> Json {
        Writer::new(&DescriptorPool::global()).any(url, bytes)
    }

    fn packed(kind: &str, message: &impl prost::Message) -> Any {
        Any {
            type_url: format!("type.googleapis.com/google.protobuf.{kind}"),
            value: message.encode_to_vec(),
        }
    }

    #[test]
    fn an_any_is_always_shown_whatever_is_in_it() {
        assert_eq!(shown("", b""), json!({}));
        assert_eq!(shown("no slash", b"x"), json!({"@type": "no slash", "value": "eA=="}));
        let duration = packed("Duration", &Duration { seconds: 2, nanos: 0 });
        assert_eq!(shown(&duration.type_url, &duration.value)["value"], "2s");
        let broken = shown(&duration.type_url, &[0xff]);
        assert_eq!(broken["value"], "/w==", "the bytes are not a Duration");
        // Protobuf JSON has no timestamps after the year 9999.
        let late = packed("Timestamp", &Timestamp { seconds: 1 << 40, nanos: 0 });
        assert_eq!(shown(&late.type_url, &late.value)["value"]["seconds"], "1099511627776");
        let nan = packed("Value", &Free { kind: Some(Held::NumberValue(f64::NAN)) });
        assert_eq!(shown(&nan.type_url, &nan.value)["value"], json!({"numberValue": "NaN"}));
    }

    #[test]
    fn anys_without_end_are_shown_as_bytes_from_some_depth_on() {
        let mut any = packed("Duration", &Duration::default());
        for _ in 0..2_000 {
            any = packed("Any", &any);
        }
        let mut shown = &shown(&any.type_url, &any.value);
        let mut depth = 0;
        while shown["value"].is_object() {
            (shown, depth) = (&shown["value"], depth + 1);
        }
        assert!((50..200).contains(&depth) && shown["value"].is_string(), "{depth}");
    }

    #[test]
    fn text_cannot_drive_a_terminal() {
        assert_eq!(
            text(&json!({"a": "\u{1b}[2J\u{9b}2J\u{202e}ü"}), false),
            r#"{"a":"\u001b[2J\u009b2J\u202eü"}"#
        );
    }
}
