//! Compares JSON by its fields. A field is named by the keys that lead to it, as in `items.price`.

use std::{collections::BTreeMap, mem::discriminant};

use serde_json::{Map, Number, Value};

use super::REPLY;
use crate::{
    fields::{ORDER, SHAPE, is_other_shape, values},
    protocol::http::{
        assets::{is_code, without_hashes},
        routes::is_id,
    },
    v1::DifferenceKind as Kind,
};

/// An object with more keys is a map, and its keys are content.
const MAX_FIELDS: usize = 64;

/// Stands for the keys of a map.
const ANY_KEY: &str = "{id}";

/// `None` if the first text is not JSON.
pub(super) fn differences(one: &[u8], other: &[u8]) -> Option<BTreeMap<String, Kind>> {
    let one: Value = serde_json::from_slice(one).ok()?;
    let Ok(other) = serde_json::from_slice(other) else {
        return Some([(REPLY.to_owned(), Kind::LostField)].into());
    };
    let mut comparison = Comparison::default();
    comparison.values(&one, &other);
    Some(comparison.found)
}

/// The values of the field with this name, one after the other.
pub(super) fn excerpt(content: &[u8], name: &str) -> Option<String> {
    let all = serde_json::from_slice(content).ok()?;
    let keys = name.trim_end_matches(SHAPE).trim_end_matches(ORDER).split('.').filter(|key| *key != REPLY);
    let values =
        keys.fold(vec![&all], |values, key| values.into_iter().flat_map(|it| inside(it, key)).collect());
    Some(Vec::from_iter(values.iter().map(|value| format!("{value:#}"))).join("\n"))
}

fn inside<'a>(value: &'a Value, key: &str) -> Vec<&'a Value> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| inside(item, key)).collect(),
        Value::Object(fields) if key == ANY_KEY => fields.values().collect(),
        _ => value.get(key).into_iter().collect(),
    }
}

#[derive(Default)]
struct Comparison<'a> {
    /// The keys that lead to the value at hand.
    path: Vec<&'a str>,
    found: BTreeMap<String, Kind>,
}

impl<'a> Comparison<'a> {
    fn add(&mut self, ending: &str, kind: Kind) {
        let name = if self.path.is_empty() { REPLY.to_owned() } else { self.path.join(".") };
        let known = self.found.entry(name + ending).or_insert(kind);
        if kind == Kind::LostField {
            *known = kind;
        }
    }

    /// A program that reads the field at hand would fail.
    fn lost(&mut self) {
        self.add("", Kind::LostField);
        self.add(SHAPE, Kind::LostField);
    }

    fn differs(&mut self, has_other_shape: bool) {
        self.add("", Kind::Values);
        if has_other_shape {
            self.add(SHAPE, Kind::Values);
        }
    }

    fn values(&mut self, one: &'a Value, other: &Value) {
        match (one, other) {
            (Value::Object(one), Value::Object(other)) => self.objects(one, other),
            (Value::Array(one), Value::Array(other)) => self.arrays(one, other),
            _ if one == other => {}
            (Value::Number(one), Value::Number(other)) => self.numbers(one, other),
            (Value::String(one), Value::String(other))
                if is_code(one) && without_hashes(one) == without_hashes(other) => {}
            (Value::String(one), Value::String(other)) => {
                self.differs(is_other_shape(one.as_bytes(), other.as_bytes()));
            }
            (Value::Bool(_), Value::Bool(_)) => self.differs(false),
            (Value::Null, _) | (_, Value::Null) => self.differs(true),
            _ => self.lost(),
        }
    }

    fn numbers(&mut self, one: &Number, other: &Number) {
        let [ours, theirs] = [one, other].map(|number| number.as_f64().unwrap_or_default());
        // Whole numbers are exact.
        let are_equal = (one.is_f64() || other.is_f64()) && values::are_equal_doubles(ours, theirs);
        if !are_equal {
            self.differs(values::is_other_unit(ours, theirs));
        }
    }

    fn objects(&mut self, one: &'a Map<String, Value>, other: &Map<String, Value>) {
        let is_content = |key: &str| one.len() > MAX_FIELDS || is_id(key.trim_start_matches(['@', '$']));
        for (key, value) in one {
            self.path.push(if is_content(key) { ANY_KEY } else { key });
            match other.get(key) {
                Some(theirs) => self.values(value, theirs),
                None if is_content(key) || value.is_null() => self.differs(true),
                None => self.lost(),
            }
            self.path.pop();
        }
        // A new field is no difference, but another entry of a map is.
        if other.len() > one.len() && one.keys().all(|key| is_content(key)) {
            self.differs(false);
        }
    }

    /// The items of lists of different lengths cannot be paired. A field is lost if all had it, and none has it now.
    fn find_lost_in_items(&mut self, one: &'a [Value], other: &[Value]) {
        let Some(Value::Object(first)) = one.first() else { return };
        for (key, value) in first.iter().filter(|(key, value)| !is_id(key) && !value.is_null()) {
            let has_it = |item: &Value| {
                item.get(key).is_some_and(|it| it.is_null() || discriminant(it) == discriminant(value))
            };
            if !other.is_empty() && one.iter().all(has_it) && !other.iter().any(has_it) {
                self.path.push(key);
                self.lost();
                self.path.pop();
            }
        }
    }

    fn arrays(&mut self, one: &'a [Value], other: &[Value]) {
        if one.len() != other.len() {
            self.find_lost_in_items(one, other);
            return self.differs(values::is_other_size(one.len(), other.len()));
        }
        let sorted = |items: &[Value]| {
            let mut texts = Vec::from_iter(items.iter().map(Value::to_string));
            texts.sort();
            texts
        };
        if one != other && sorted(one) == sorted(other) {
            return self.add(ORDER, Kind::Values);
        }
        one.iter().zip(other).for_each(|(one, other)| self.values(one, other));
    }
}
