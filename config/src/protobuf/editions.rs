//! Converts descriptors of protobuf editions to proto2, because `prost-reflect` only knows proto2 and proto3.
//!
//! Most features of editions do not change the wire format: proto2 has explicit presence, and parsers accept
//! both packed and unpacked lists. The exception is a message field with the feature `DELIMITED`. proto2
//! calls such a field a group.

use std::borrow::Cow;

use prost::{DecodeError, Message as _};
use prost_reflect::{DescriptorPool, DynamicMessage, Value};
use prost_types::{FileDescriptorProto, field_descriptor_proto::Type};

/// `google.protobuf.FeatureSet.MessageEncoding.DELIMITED`.
const DELIMITED: i32 = 2;

/// Decodes the descriptor of a file. A file of an edition is converted to proto2.
///
/// # Errors
/// Fails if the bytes are not a descriptor.
pub(crate) fn decode(bytes: &[u8]) -> Result<FileDescriptorProto, DecodeError> {
    let file = FileDescriptorProto::decode(bytes)?;
    if file.syntax() != "editions" {
        return Ok(file);
    }
    // `FileDescriptorProto` of `prost-types` drops the features. The descriptor pool's own definition of it
    // has them.
    let Some(described) = DescriptorPool::global().get_message_by_name("google.protobuf.FileDescriptorProto")
    else {
        return Ok(file);
    };
    let mut file = DynamicMessage::decode(described, bytes)?;
    convert(&mut file, false);
    let mut file: FileDescriptorProto = file.transcode_to()?;
    file.syntax = Some("proto2".to_owned());
    Ok(file)
}

/// Converts a file or a message, with everything in it. `delimited` is the inherited default.
fn convert(scope: &mut DynamicMessage, delimited: bool) {
    // Map entries, and the messages in them, are always length-prefixed.
    if is_map_entry(scope) {
        return;
    }
    let delimited = is_delimited(scope).unwrap_or(delimited);
    let entries: Vec<String> = {
        let nested = scope.get_field_by_name("nested_type");
        let nested = nested.as_ref().and_then(|list| list.as_list()).unwrap_or_default();
        let entries = nested.iter().filter_map(Value::as_message).filter(|nested| is_map_entry(nested));
        entries.map(|entry| format!(".{}", text(entry, "name"))).collect()
    };
    let make_group = |field: &mut DynamicMessage| {
        let is_message = field.get_field_by_name("type").is_some_and(|it| *it == number(Type::Message));
        let is_map = entries.iter().any(|entry| text(field, "type_name").ends_with(entry));
        if is_message && !is_map && is_delimited(field).unwrap_or(delimited) {
            field.set_field_by_name("type", number(Type::Group));
        }
    };
    for name in ["field", "extension"] {
        children(scope, name).for_each(make_group);
    }
    for name in ["message_type", "nested_type"] {
        children(scope, name).for_each(|message| convert(message, delimited));
    }
}

fn number(of: Type) -> Value {
    Value::EnumNumber(of.into())
}

fn is_map_entry(message: &DynamicMessage) -> bool {
    option(message, "map_entry") == Some(Value::Bool(true))
}

/// Whether this element itself sets the feature `message_encoding`, and whether to `DELIMITED`.
fn is_delimited(element: &DynamicMessage) -> Option<bool> {
    let features = option(element, "features")?;
    let features = features.as_message()?;
    let is_set = features.has_field_by_name("message_encoding");
    let encoding = features.get_field_by_name("message_encoding")?.as_enum_number();
    is_set.then_some(encoding == Some(DELIMITED))
}

fn option(element: &DynamicMessage, name: &str) -> Option<Value> {
    let options = element.get_field_by_name("options")?;
    options.as_message()?.get_field_by_name(name).map(Cow::into_owned)
}

fn text(element: &DynamicMessage, name: &str) -> String {
    element.get_field_by_name(name).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

fn children<'a>(
    scope: &'a mut DynamicMessage,
    name: &str,
) -> impl Iterator<Item = &'a mut DynamicMessage> + use<'a> {
    // `get_field_by_name_mut` sets an absent field, so check first.
    let list = if scope.has_field_by_name(name) { scope.get_field_by_name_mut(name) } else { None };
    list.and_then(Value::as_list_mut).into_iter().flatten().filter_map(Value::as_message_mut)
}

#[cfg(test)]
mod tests {
    use prost_reflect::MessageDescriptor;

    use super::*;

    const FILE: &str = r#"{
        "name": "a.proto", "package": "a", "syntax": "editions",
        "options": {"features": {"messageEncoding": "DELIMITED"}},
        "messageType": [{
            "name": "M",
            "field": [
                {"name": "group", "number": 1, "type": "TYPE_MESSAGE", "typeName": ".a.M"},
                {"name": "plain", "number": 2, "type": "TYPE_MESSAGE", "typeName": ".a.M",
                 "options": {"features": {"messageEncoding": "LENGTH_PREFIXED"}}},
                {"name": "map", "number": 3, "type": "TYPE_MESSAGE", "typeName": ".a.M.MapEntry", "label": "LABEL_REPEATED"},
                {"name": "number", "number": 4, "type": "TYPE_INT32"}
            ],
            "nestedType": [{
                "name": "MapEntry", "options": {"mapEntry": true},
                "field": [
                    {"name": "key", "number": 1, "type": "TYPE_STRING"},
                    {"name": "value", "number": 2, "type": "TYPE_MESSAGE", "typeName": ".a.M"}
                ]
            }]
        }]
    }"#;

    #[test]
    fn a_file_of_an_edition_becomes_proto2_with_the_same_wire_format() {
        let described: MessageDescriptor =
            DescriptorPool::global().get_message_by_name("google.protobuf.FileDescriptorProto").unwrap();
        let mut json = serde_json::Deserializer::from_str(FILE);
        let file =
            decode(&DynamicMessage::deserialize(described, &mut json).unwrap().encode_to_vec()).unwrap();
        assert_eq!(file.syntax(), "proto2");
        let message = &file.message_type[0];
        let types: Vec<Type> = message.field.iter().map(|field| field.r#type()).collect();
        assert_eq!(types, [Type::Group, Type::Message, Type::Message, Type::Int32]);
        assert_eq!(message.nested_type[0].field[1].r#type(), Type::Message);
        let mut pool = DescriptorPool::new();
        pool.add_file_descriptor_proto(file).unwrap();
    }
}
