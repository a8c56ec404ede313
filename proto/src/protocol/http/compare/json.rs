//! Compares JSON by its fields. A field is named by the keys that lead to it, as in `items.price`.

use std::collections::BTreeSet;

use serde_json::{Map, Number, Value};

use super::REPLY;
use crate::{
    fields::{ORDER, SHAPE, is_other_shape, values},
    protocol::http::routes::is_id,
};

/// An object with more keys is a map, and its keys are content.
const MAX_FIELDS: usize = 64;

/// `None` if the first text is not JSON.
pub(super) fn differences(one: &[u8], other: &[u8]) -> Option<BTreeSet<String>> {
    let one: Value = serde_json::from_slice(one).ok()?;
    let Ok(other) = serde_json::from_slice(other) else { return Some([REPLY.to_owned()].into()) };
    let mut comparison = Comparison::default();
    comparison.values(&one, &other);
    Some(comparison.found)
}

#[derive(Default)]
struct Comparison<'a> {
    /// The keys that lead to the value at hand.
    path: Vec<&'a str>,
    found: BTreeSet<String>,
}

impl<'a> Comparison<'a> {
    fn add(&mut self, ending: &str) {
        let name = if self.path.is_empty() { REPLY.to_owned() } else { self.path.join(".") };
        self.found.insert(name + ending);
    }

    fn differs(&mut self, has_other_shape: bool) {
        self.add("");
        if has_other_shape {
            self.add(SHAPE);
        }
    }

    fn values(&mut self, one: &'a Value, other: &Value) {
        match (one, other) {
            (Value::Object(one), Value::Object(other)) => self.objects(one, other),
            (Value::Array(one), Value::Array(other)) => self.arrays(one, other),
            _ if one == other => {}
            (Value::Number(one), Value::Number(other)) => self.numbers(one, other),
            (Value::String(one), Value::String(other)) => {
                self.differs(is_other_shape(one.as_bytes(), other.as_bytes()));
            }
            (Value::Bool(_), Value::Bool(_)) => self.differs(false),
            _ => self.differs(true),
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
            self.path.push(if is_content(key) { "{id}" } else { key });
            match other.get(key) {
                Some(theirs) => self.values(value, theirs),
                None => self.differs(true),
            }
            self.path.pop();
        }
        // A new field is no difference, but another entry of a map is.
        if other.len() > one.len() && one.keys().all(|key| is_content(key)) {
            self.differs(false);
        }
    }

    fn arrays(&mut self, one: &'a [Value], other: &[Value]) {
        if one.len() != other.len() {
            return self.differs(values::is_other_size(one.len(), other.len()));
        }
        let sorted = |items: &[Value]| {
            let mut texts = Vec::from_iter(items.iter().map(Value::to_string));
            texts.sort();
            texts
        };
        if one != other && sorted(one) == sorted(other) {
            return self.add(ORDER);
        }
        one.iter().zip(other).for_each(|(one, other)| self.values(one, other));
    }
}
