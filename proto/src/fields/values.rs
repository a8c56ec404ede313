//! When two values of a field are equal, and when they do not even look alike. Each rule is symmetric.

use prost_types::field_descriptor_proto::Type;

use super::Value;

/// A sum in another order is off by a few units in the last place. A cent in ten billions still differs.
const DOUBLE_TOLERANCE: f64 = 256.0 * f64::EPSILON;

/// A float has only seven digits.
const FLOAT_TOLERANCE: f64 = 8.0 * f32::EPSILON as f64;

/// Times and IDs are at least so large. A smaller number may be a counter, which each new process begins again.
const LARGE: f64 = 1e8;

/// Large numbers that are so far apart have another unit, such as seconds and milliseconds.
const OTHER_UNIT: f64 = 100.0;

/// The size of a number, near enough.
fn number(kind: Type, bits: u64) -> f64 {
    match kind {
        Type::Double => f64::from_bits(bits),
        Type::Float => f32::from_bits(bits as u32).into(),
        _ => bits.cast_signed() as f64,
    }
}

pub(super) fn are_equal(kind: Type, one: Value<'_>, other: Value<'_>) -> bool {
    let (Value::Number(one), Value::Number(other)) = (one, other) else { return one == other };
    let tolerance = match kind {
        Type::Double => DOUBLE_TOLERANCE,
        Type::Float => FLOAT_TOLERANCE,
        _ => return one == other,
    };
    are_close(number(kind, one), number(kind, other), tolerance)
}

#[cfg(feature = "compare-http")]
pub(crate) fn are_equal_doubles(one: f64, other: f64) -> bool {
    are_close(one, other, DOUBLE_TOLERANCE)
}

fn are_close(one: f64, other: f64, tolerance: f64) -> bool {
    one == other
        || one.is_nan() && other.is_nan()
        || (one - other).abs() <= tolerance * one.abs().min(other.abs())
}

pub(super) fn is_other_shape(kind: Type, one: Value<'_>, other: Value<'_>) -> bool {
    let (Value::Number(one), Value::Number(other)) = (one, other) else {
        return is_other_text(one.bytes(), other.bytes());
    };
    is_other_unit(number(kind, one), number(kind, other))
}

pub(crate) fn is_other_unit(one: f64, other: f64) -> bool {
    let (one, other) = (one.abs(), other.abs());
    let (small, large) = (one.min(other), one.max(other));
    one.is_nan() != other.is_nan() || small >= LARGE && large >= OTHER_UNIT * small
}

pub(super) fn is_other_text(one: &[u8], other: &[u8]) -> bool {
    let is_number = |text| str::from_utf8(text).is_ok_and(|text| text.parse().is_ok_and(f64::is_finite));
    match (is_number(one), is_number(other)) {
        (true, true) => false,
        (false, false) => is_other_size(one.len(), other.len()),
        _ => true,
    }
}

/// Whether one is more than twice as long as the other.
pub(crate) fn is_other_size(one: usize, other: usize) -> bool {
    one.max(other) > one.min(other).saturating_mul(2)
}
