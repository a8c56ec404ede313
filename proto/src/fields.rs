//! Compares encoded messages by their fields. Equal messages need not have equal bytes: maps and fields have no order,
//! lists may be packed or not, and default values may be left out. Floating-point numbers are equal if only their last bits differ.

pub(crate) mod values;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use prost::{
    DecodeError, Message as _,
    encoding::{WireType, decode_key, decode_varint},
};
use prost_types::{
    DescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

use crate::descriptors::methods_in;

/// Messages that are nested deeper are compared as bytes. Parsers of protobuf have the same limit.
const MAX_DEPTH: usize = 100;

const ANY: &str = ".google.protobuf.Any";

/// Ends the name of a list that has the same items in another order.
pub const ORDER: &str = ".@order";

/// Ends the name of a field that is set in only one message, or whose values are of another type or size.
pub const SHAPE: &str = ".@shape";

/// The details of an error that describe the server or the single call, and not the error.
const PRIVATE_DETAILS: [&str; 3] = ["wardkeep.", "google.rpc.DebugInfo", "google.rpc.RequestInfo"];

/// The message types in descriptors, and which of them each method replies with.
///
/// ```
/// use prost::Message as _;
/// use wardkeep_proto::{FILE_DESCRIPTOR_SET, fields::Types, v1::Job};
///
/// let mut types = Types::default();
/// types.add(FILE_DESCRIPTOR_SET)?;
/// let [one, other] = ["a", "b"].map(|queue| Job { queue: queue.into(), ..Job::default() }.encode_to_vec());
/// assert_eq!(types.differences("/wardkeep.v1.Jobs/CancelJob", &one, &other), ["queue".to_owned()].into());
/// # Ok::<(), prost::DecodeError>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct Types {
    /// By full name, which begins with a dot.
    messages: HashMap<String, Shape>,
    /// By the path of the method.
    replies: HashMap<String, String>,
}

#[derive(Clone, Debug, Default)]
struct Shape {
    fields: BTreeMap<u32, Field>,
    is_map_entry: bool,
}

#[derive(Clone, Debug)]
struct Field {
    name: String,
    kind: Type,
    type_name: String,
    repeats: bool,
    /// Whether its default value differs from no value.
    has_presence: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The values of each field, in the order of the wire.
type Values<'a> = BTreeMap<u32, Vec<Value<'a>>>;

impl Types {
    /// Adds the types of an encoded `FileDescriptorSet`. Of two with the same name, the first counts.
    ///
    /// # Errors
    /// Fails if the set cannot be decoded.
    pub fn add(&mut self, encoded: &[u8]) -> Result<(), DecodeError> {
        for file in FileDescriptorSet::decode(encoded)?.file {
            let package =
                if file.package().is_empty() { String::new() } else { format!(".{}", file.package()) };
            file.message_type.iter().for_each(|message| self.add_message(&package, message, file.syntax()));
            for (path, method) in methods_in(&file) {
                self.replies.entry(path).or_insert_with(|| method.output_type().to_owned());
            }
        }
        Ok(())
    }

    fn add_message(&mut self, scope: &str, message: &DescriptorProto, syntax: &str) {
        let name = format!("{scope}.{}", message.name());
        message.nested_type.iter().for_each(|nested| self.add_message(&name, nested, syntax));
        let is_map_entry = message.options.as_ref().is_some_and(|options| options.map_entry());
        let fields = message.field.iter().map(|field| {
            let is_plain =
                syntax == "proto3" && field.oneof_index.is_none() && field.r#type() != Type::Message;
            let described = Field {
                name: field.name().to_owned(),
                kind: field.r#type(),
                type_name: field.type_name().to_owned(),
                repeats: field.label() == Label::Repeated,
                has_presence: !is_plain && !is_map_entry,
            };
            (field.number().cast_unsigned(), described)
        });
        self.messages.entry(name).or_insert_with(|| Shape { fields: fields.collect(), is_map_entry });
    }

    /// The fields in which two replies of a method (`/package.Service/Method`) differ, such as `size.width`. A field
    /// that the descriptors lack is named by its number. If the replies cannot be read, or the method is not known,
    /// their bytes are compared, and the name of the difference is empty.
    pub fn differences(&self, method: &str, one: &[u8], other: &[u8]) -> BTreeSet<String> {
        let found = self.compare(method, one, other).into_iter().filter(|name| !name.ends_with(SHAPE));
        found.map(|name| name.trim_end_matches(ORDER).to_owned()).collect()
    }

    /// Like [`differences`](Self::differences), and also says how they differ. A list in another order is named with
    /// [`ORDER`]. A field with another shape is named twice: as it is, and with [`SHAPE`].
    pub fn compare(&self, method: &str, one: &[u8], other: &[u8]) -> BTreeSet<String> {
        let mut comparison = Comparison { types: self, path: Vec::new(), found: BTreeSet::new() };
        comparison.messages(self.replies.get(method).map_or("", String::as_str), one, other);
        comparison.found
    }

    /// Compares replies whose type is not known by the numbers of their fields, and not as a whole. These are named
    /// `field1`, `field2` and so on.
    #[doc(hidden)]
    pub fn compare_unknown_by_numbers(&mut self) {
        self.messages.entry(String::new()).or_default();
    }

    /// Adds the types of Google's standard error details, such as `ErrorInfo`.
    ///
    /// # Errors
    /// Fails if their descriptors cannot be decoded.
    pub fn add_error_details(&mut self) -> Result<(), DecodeError> {
        self.add(tonic_types::pb::FILE_DESCRIPTOR_SET)
    }

    /// Like [`compare`](Self::compare), for the details in two encoded `google.rpc.Status`. Each name begins with the
    /// short name of a type, as in `ErrorInfo.reason`. Of several details of one type, the first counts.
    pub fn compare_details(&self, one: &[u8], other: &[u8]) -> BTreeSet<String> {
        let (one, other) = (details(one), details(other));
        let mut comparison = Comparison { types: self, path: Vec::new(), found: BTreeSet::new() };
        for name in one.keys().chain(other.keys()) {
            comparison.path = vec![name.rsplit('.').next().unwrap_or_default().to_owned()];
            match one.get(name).zip(other.get(name)) {
                Some((one, other)) => comparison.messages(&format!(".{name}"), one, other),
                None => comparison.differs_in_shape(),
            }
        }
        comparison.found
    }
}

/// Whether two texts are of another type or size. See [`SHAPE`].
pub fn is_other_shape(one: &[u8], other: &[u8]) -> bool {
    values::is_other_text(one, other)
}

/// The details of an encoded `google.rpc.Status`, by the full names of their types.
fn details(status: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut by_type = BTreeMap::new();
    for detail in tonic_types::pb::Status::decode(status).unwrap_or_default().details {
        let name = detail.type_url.rsplit('/').next().unwrap_or_default();
        if !PRIVATE_DETAILS.iter().any(|private| name.starts_with(private)) {
            by_type.entry(name.to_owned()).or_insert(detail.value);
        }
    }
    by_type
}

struct Comparison<'t> {
    types: &'t Types,
    /// The fields that lead to the message at hand.
    path: Vec<String>,
    found: BTreeSet<String>,
}

impl Comparison<'_> {
    fn differs(&mut self) {
        self.found.insert(self.path.join("."));
    }

    fn differs_in_shape(&mut self) {
        self.differs();
        self.found.insert(self.path.join(".") + SHAPE);
    }

    fn differs_in_length(&mut self, one: usize, other: usize) {
        if values::is_other_size(one, other) { self.differs_in_shape() } else { self.differs() }
    }

    fn differs_in_order(&mut self) {
        self.found.insert(self.path.join(".") + ORDER);
    }

    fn messages(&mut self, name: &str, one: &[u8], other: &[u8]) {
        if one == other {
            return;
        }
        let Some(shape) = self.types.messages.get(name).filter(|_| self.path.len() < MAX_DEPTH) else {
            return self.differs();
        };
        let Some((one, other)) = read(shape, one).zip(read(shape, other)) else { return self.differs() };
        for number in one.keys().chain(other.keys()).collect::<BTreeSet<_>>() {
            let field = shape.fields.get(number);
            // A bare number is a field that a known type lacks.
            let by_number = || if name.is_empty() { format!("field{number}") } else { number.to_string() };
            self.path.push(field.map_or_else(by_number, |field| field.name.clone()));
            let [ours, theirs] =
                [&one, &other].map(|values| values.get(number).map_or(&[][..], Vec::as_slice));
            match field {
                Some(_) if name == ANY && *number == 2 => {
                    self.messages(&packed_type(&one), &joined(ours), &joined(theirs));
                }
                Some(field) => self.field(field, ours, theirs),
                None if ours != theirs => self.differs(),
                None => {}
            }
            self.path.pop();
        }
    }

    fn field(&mut self, field: &Field, one: &[Value<'_>], other: &[Value<'_>]) {
        match (field.kind == Type::Message, field.repeats) {
            (false, false) => self.scalars(field.kind, last(field, one), last(field, other)),
            (false, true) => self.lists_of_scalars(field.kind, one, other),
            (true, false) if field.has_presence && one.is_empty() != other.is_empty() => {
                self.differs_in_shape()
            }
            // The parts of a message that occurs several times are merged.
            (true, false) => self.messages(&field.type_name, &joined(one), &joined(other)),
            (true, true) => self.lists_of_messages(&field.type_name, one, other),
        }
    }

    fn scalars(&mut self, kind: Type, one: Option<Value<'_>>, other: Option<Value<'_>>) {
        match (one, other) {
            (None, None) => {}
            (Some(one), Some(other)) if values::are_equal(kind, one, other) => {}
            (Some(one), Some(other)) if !values::is_other_shape(kind, one, other) => self.differs(),
            _ => self.differs_in_shape(),
        }
    }

    fn lists_of_scalars(&mut self, kind: Type, one: &[Value<'_>], other: &[Value<'_>]) {
        let are_equal = |one: &[Value<'_>], other: &[Value<'_>]| {
            one.iter().zip(other).all(|(one, other)| values::are_equal(kind, *one, *other))
        };
        if one.len() != other.len() {
            self.differs_in_length(one.len(), other.len());
        } else if !are_equal(one, other) {
            if are_equal(&sorted(one), &sorted(other)) { self.differs_in_order() } else { self.differs() }
        }
    }

    fn lists_of_messages(&mut self, name: &str, one: &[Value<'_>], other: &[Value<'_>]) {
        let map = self.types.messages.get(name).filter(|shape| shape.is_map_entry);
        if map.is_none() && one != other && sorted(one) == sorted(other) {
            return self.differs_in_order();
        }
        let (one, other) = (items(map, one), items(map, other));
        if !one.keys().eq(other.keys()) {
            return self.differs_in_length(one.len(), other.len());
        }
        one.values().zip(other.values()).for_each(|(one, other)| self.messages(name, one, other));
    }
}

fn sorted<'a>(values: &[Value<'a>]) -> Vec<Value<'a>> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted
}

/// The entries of a map by key, or the messages of a list by position.
fn items<'a>(map: Option<&Shape>, values: &[Value<'a>]) -> BTreeMap<Option<Value<'a>>, &'a [u8]> {
    let key = |position, bytes| match map.and_then(|shape| shape.fields.get(&1).zip(read(shape, bytes))) {
        Some((key, entry)) => last(key, entry.get(&1)?),
        None => Some(Value::Number(position)),
    };
    (0..).zip(values).map(|(position, value)| (key(position, value.bytes()), value.bytes())).collect()
}

/// The value of a field that does not repeat.
fn last<'a>(field: &Field, values: &[Value<'a>]) -> Option<Value<'a>> {
    let is_default = |value: &Value<'_>| matches!(value, Value::Number(0) | Value::Bytes([]));
    values.last().copied().filter(|value| field.has_presence || !is_default(value))
}

fn joined(values: &[Value<'_>]) -> Vec<u8> {
    values.iter().flat_map(|value| value.bytes()).copied().collect()
}

/// The name of the type in an `Any`.
fn packed_type(any: &Values<'_>) -> String {
    let url = any.get(&1).and_then(|urls| urls.last()).map_or(&[][..], |url| url.bytes());
    format!(".{}", String::from_utf8_lossy(url).rsplit('/').next().unwrap_or_default())
}

impl<'a> Value<'a> {
    fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    /// Takes one value from the front. Groups are not read.
    fn take(wire: WireType, rest: &mut &'a [u8]) -> Option<Self> {
        Some(match wire {
            WireType::Varint => Self::Number(decode_varint(rest).ok()?),
            WireType::SixtyFourBit => Self::Number(u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?)),
            WireType::ThirtyTwoBit => {
                Self::Number(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?).into())
            }
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
                Self::Bytes(rest.split_off(..length)?)
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        })
    }
}

/// Splits a message into its fields. `None` if it is not a message of this shape.
fn read<'a>(shape: &Shape, mut rest: &'a [u8]) -> Option<Values<'a>> {
    let mut all = Values::new();
    while !rest.is_empty() {
        let (number, wire) = decode_key(&mut rest).ok()?;
        let (value, values) = (Value::take(wire, &mut rest)?, all.entry(number).or_default());
        match (shape.fields.get(&number).map(|field| (wire_type(field.kind), field.repeats)), value) {
            (Some((own, true)), Value::Bytes(mut packed)) if own != wire => {
                while !packed.is_empty() {
                    values.push(Value::take(own, &mut packed)?);
                }
            }
            (Some((own, _)), _) if own != wire => return None,
            _ => values.push(value),
        }
    }
    Some(all)
}

fn wire_type(kind: Type) -> WireType {
    match kind {
        Type::Double | Type::Fixed64 | Type::Sfixed64 => WireType::SixtyFourBit,
        Type::Float | Type::Fixed32 | Type::Sfixed32 => WireType::ThirtyTwoBit,
        Type::String | Type::Bytes | Type::Message => WireType::LengthDelimited,
        Type::Group => WireType::StartGroup,
        _ => WireType::Varint,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FILE: &str = r#"syntax = "proto3"; package t; import "google/protobuf/any.proto";
        message M { int32 n = 1; optional int32 set = 2; repeated int32 list = 3; map<string, M> map = 4; M inner = 5;
                    repeated M items = 6; google.protobuf.Any any = 7; double real = 8; string text = 9; }
        service S { rpc Get(M) returns (M); }"#;

    static TYPES: std::sync::LazyLock<Types> = std::sync::LazyLock::new(|| {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("t.proto"), FILE).unwrap();
        let mut types = Types::default();
        types.add(&protox::compile(["t.proto"], [dir.path()]).unwrap().encode_to_vec()).unwrap();
        types
    });

    fn differences(one: &[u8], other: &[u8]) -> Vec<String> {
        TYPES.differences("/t.S/Get", one, other).into_iter().collect()
    }

    fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, bytes.len() as u8], bytes].concat()
    }

    fn map(entries: &[(&str, u8)]) -> Vec<u8> {
        let entry =
            |(key, n): &(&str, u8)| field(4, &[field(1, key.as_bytes()), field(2, &[8, *n])].concat());
        entries.iter().flat_map(entry).collect()
    }

    fn any(value: &[u8]) -> Vec<u8> {
        field(7, &[field(1, b"x/t.M"), field(2, value)].concat())
    }

    #[test]
    fn other_encodings_of_the_same_message_are_equal() {
        let (ab, ba) = (map(&[("a", 1), ("b", 2)]), map(&[("b", 2), ("a", 1)]));
        for (what, one, other) in [
            ("map", ab.clone(), ba.clone()),
            ("a key twice", map(&[("a", 9), ("a", 1)]), map(&[("a", 1)])),
            ("map in a list", field(6, &ab), field(6, &ba)),
            ("map in an Any", any(&ab), any(&ba)),
            ("order of fields", vec![8, 1, 16, 2], vec![16, 2, 8, 1]),
            ("default", vec![8, 0], vec![]),
            ("packed", field(3, &[1, 2]), vec![24, 1, 24, 2]),
            ("merged", [field(5, &[8, 1]), field(5, &[16, 2])].concat(), field(5, &[8, 1, 16, 2])),
        ] {
            assert_eq!(differences(&one, &other), [""; 0], "{what}");
        }
    }

    #[test]
    fn what_differs_is_named() {
        for (name, one, other) in [
            ("n", vec![8, 1], vec![8, 2]),
            ("set", vec![16, 0], vec![]),
            ("list", field(3, &[1, 2]), field(3, &[2, 1])),
            ("map", map(&[("a", 1)]), map(&[("b", 1)])),
            ("map.value.n", map(&[("a", 1), ("b", 2)]), map(&[("b", 1), ("a", 2)])),
            ("inner", field(5, &[]), vec![]),
            ("items", field(6, &[]), vec![]),
            ("any.value.n", any(&[8, 1]), any(&[8, 2])),
            ("15", vec![120, 1], vec![]),
            ("", vec![8], vec![8, 1]),
        ] {
            assert_eq!(differences(&one, &other), [name]);
        }
        assert_eq!(TYPES.differences("/t.S/Other", &[8, 0], &[]).len(), 1);
    }

    fn compared(one: &[u8], other: &[u8]) -> Vec<String> {
        TYPES.compare("/t.S/Get", one, other).into_iter().collect()
    }

    fn real(value: f64) -> Vec<u8> {
        [&[8 << 3 | 1][..], &value.to_le_bytes()].concat()
    }

    #[test]
    fn doubles_are_equal_if_only_their_last_bits_differ() {
        assert_eq!(compared(&real(0.1 + 0.2), &real(0.3)), [""; 0]);
        assert_eq!(compared(&real(f64::NAN), &real(-f64::NAN)), [""; 0]);
        for (one, other) in [(1e10, 1e10 + 0.01), (1e-30, 2e-30), (1.0, -1.0), (1.0, f64::INFINITY)] {
            assert_eq!(compared(&real(one), &real(other)), ["real"], "{one}");
        }
    }

    #[test]
    fn another_order_and_another_shape_have_names_of_their_own() {
        let text = |text: &str| field(9, text.as_bytes());
        let items = |numbers: [u8; 2]| numbers.map(|n| field(6, &[8, n])).concat();
        for (names, one, other) in [
            (&["list.@order"][..], field(3, &[1, 2]), field(3, &[2, 1])),
            (&["items.@order"], items([1, 2]), items([2, 1])),
            (&["list"], field(3, &[1, 2, 3]), field(3, &[1, 2])),
            (&["list", "list.@shape"], field(3, &[1, 2, 3]), field(3, &[1])),
            (&["text"], text("c0ffee"), text("facade")),
            (&["text"], text("100000"), text("5")),
            (&["text", "text.@shape"], text("c0ffee"), vec![]),
            (&["text", "text.@shape"], text("c0ffee"), text("c0")),
            (&["text", "text.@shape"], text("12.5"), text("None")),
            (&["real", "real.@shape"], real(1.8e9), real(1.8e12)),
        ] {
            assert_eq!(compared(&one, &other), names);
        }
    }

    #[test]
    fn the_details_of_errors_are_compared_by_type_and_field() {
        use tonic_types::{ErrorDetails, StatusExt as _};

        let details = |details: &ErrorDetails| {
            tonic::Status::with_error_details(tonic::Code::NotFound, "", details.clone()).details().to_vec()
        };
        let info = |reason: &str| {
            let metadata: HashMap<_, _> = (0..9).map(|n| (n.to_string(), String::new())).collect();
            ErrorDetails::with_error_info(reason, "shop", metadata)
        };
        let mut types = Types::default();
        types.add_error_details().unwrap();
        let compared =
            |other| Vec::from_iter(types.compare_details(&details(&info("GONE")), &details(other)));
        let (same, other, none) = (info("GONE"), info("SOLD"), ErrorDetails::with_debug_info([], "stack"));
        assert_eq!(compared(&same), [""; 0]);
        assert_eq!(compared(&other), ["ErrorInfo.reason"]);
        assert_eq!(compared(&none), ["ErrorInfo", "ErrorInfo.@shape"]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(7), ..Default::default() })]

        #[test]
        fn the_order_of_any_two_replies_does_not_matter(
            one in prop::collection::vec(0..60_u8, 0..12),
            other in prop::collection::vec(0..60_u8, 0..12),
        ) {
            prop_assert_eq!(compared(&one, &other), compared(&other, &one));
        }
    }
}
