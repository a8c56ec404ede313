//! The forms of proto3's JSON mapping that prost-reflect refuses or changes: whole numbers such as `"1e3"`, an empty
//! `Any`, and `-0.0` in a wrapper.

use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value,
};
use serde_json::{Value as Json, json};

/// Stands for an empty `Any` while it is parsed. Every pool has this type, because it has the standard error details.
const EMPTY_ANY: &str = "empty.invalid/google.rpc.Help";

fn field(of: &MessageDescriptor, key: &str) -> Option<FieldDescriptor> {
    of.get_field_by_json_name(key).or_else(|| of.get_field_by_name(key))
}

/// Writes whole numbers with all their digits, and marks empty `Any`s. Returns whether anything has changed.
/// `is_packed`: it is inside of an `Any`, where [`restore`] would not find a mark.
pub(super) fn simplify(json: &mut Json, kind: &Kind, is_packed: bool) -> bool {
    let of = match kind {
        Kind::Message(of) => of,
        Kind::Double | Kind::Float | Kind::Bool | Kind::String | Kind::Bytes | Kind::Enum(_) => return false,
        _ => {
            let digits = json.as_str().and_then(|text| whole_number(text).filter(|digits| digits != text));
            return digits.map(|digits| *json = digits.into()).is_some();
        }
    };
    let name = of.full_name().strip_prefix("google.protobuf.");
    let Json::Object(fields) = json else {
        let wrapped = of.get_field_by_name("value").filter(|_| name.is_some_and(|name| name.contains("Int")));
        return wrapped.is_some_and(|value| simplify(json, &value.kind(), is_packed));
    };
    match name {
        Some("Any") if fields.is_empty() && !is_packed => {
            *json = json!({ "@type": EMPTY_ANY });
            true
        }
        Some("Any") => {
            let name = fields.get("@type").and_then(|url| url.as_str()?.rsplit('/').next());
            let held = name.and_then(|name| of.parent_pool().get_message_by_name(name));
            held.filter(|held| held != of).is_some_and(|held| simplify(json, &Kind::Message(held), true))
        }
        Some("Struct" | "Value") => false,
        _ => fields.iter_mut().fold(false, |changed, (key, json)| {
            let Some(field) = field(of, key) else { return changed };
            let (kind, values): (_, Vec<_>) = match (field.kind(), json) {
                (Kind::Message(entry), Json::Object(map)) if field.is_map() => {
                    (entry.map_entry_value_field().kind(), map.values_mut().collect())
                }
                (kind, Json::Array(items)) if field.is_list() => (kind, items.iter_mut().collect()),
                (kind, one) => (kind, vec![one]),
            };
            values.into_iter().fold(changed, |changed, json| simplify(json, &kind, is_packed) | changed)
        }),
    }
}

/// Mends a message that was parsed from this JSON: empties the marked `Any`s, and gives wrappers their negative zeros.
pub(super) fn restore(json: &Json, message: &mut DynamicMessage) {
    let of = message.descriptor();
    match (of.full_name(), json) {
        ("google.protobuf.Any", _) if json["@type"] == EMPTY_ANY => *message = DynamicMessage::new(of),
        ("google.protobuf.DoubleValue", _) if is_negative_zero(json) => {
            message.set_field_by_number(1, Value::F64(-0.0))
        }
        ("google.protobuf.FloatValue", _) if is_negative_zero(json) => {
            message.set_field_by_number(1, Value::F32(-0.0))
        }
        ("google.protobuf.Any" | "google.protobuf.Struct" | "google.protobuf.Value", _) => {}
        (_, Json::Object(fields)) => {
            for (key, json) in fields {
                let has_messages =
                    |it: &FieldDescriptor| it.kind().as_message().is_some() && message.has_field(it);
                if let Some(field) = field(&of, key).filter(has_messages) {
                    restore_value(json, message.get_field_mut(&field));
                }
            }
        }
        _ => {}
    }
}

fn restore_value(json: &Json, value: &mut Value) {
    match value {
        Value::Message(message) => restore(json, message),
        Value::List(items) => {
            items.iter_mut().enumerate().for_each(|(at, item)| restore_value(&json[at], item))
        }
        Value::Map(entries) => entries.iter_mut().for_each(|(key, value)| match key {
            MapKey::String(key) => restore_value(&json[key], value),
            other => restore_value(&json[Value::from(other.clone()).to_string()], value),
        }),
        _ => {}
    }
}

pub fn is_negative_zero(json: &Json) -> bool {
    let number = json.as_f64().or_else(|| json.as_str()?.parse().ok());
    number.is_some_and(|it| it == 0.0 && it.is_sign_negative())
}

/// The digits of a number such as `1e3` or `-2.50e1`, if it is whole. No digit is rounded.
fn whole_number(text: &str) -> Option<String> {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (sign, number) = number.strip_prefix('-').map_or(("", number), |rest| ("-", rest));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let all = format!("{whole}{fraction}");
    if whole.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let digits = all.trim_end_matches('0');
    let zeros = i64::from(exponent.parse::<i16>().ok()?) + whole.len() as i64 - digits.len() as i64;
    match digits.trim_start_matches('0') {
        "" => Some("0".to_owned()),
        digits => Some(format!(
            "{sign}{digits}{}",
            "0".repeat(usize::try_from(zeros).ok().filter(|zeros| *zeros < 20)?)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_number_keeps_every_digit_and_a_fraction_is_not_one() {
        let mut dice = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let number = dice.i64(..) >> dice.u32(..64);
            for form in [format!("{number:e}"), format!("{number}.00"), format!("{number}00E-2")] {
                assert_eq!(whole_number(&form), Some(number.to_string()), "{form}");
            }
        }
        for text in ["1.5", "15e-1", "", "e3", "-", "0x10", "1e", "1e32767", " 1", "NaN"] {
            assert_eq!(whole_number(text), None, "{text}");
        }
    }
}
