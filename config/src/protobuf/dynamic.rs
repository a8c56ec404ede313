//! Messages whose type is known only at run time: from JSON, and on the wire.

use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor};
use prost_types::{
    DescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use serde_json::Value as Json;
use tonic::Status;
use wardkeep_report::format::one_line;

use super::mapping;

/// Parses protobuf JSON as a message of the `wanted` type. `json` is the same as a value, or null if it is not valid.
///
/// # Errors
/// One line that says what is wrong, where, and which fields the message has.
pub fn parse(wanted: MessageDescriptor, text: &str, mut json: Json) -> Result<DynamicMessage, String> {
    let mut read = if mapping::simplify(&mut json, &Kind::Message(wanted.clone()), false) {
        DynamicMessage::deserialize(wanted.clone(), &json)
    } else {
        // Errors in the text have a column.
        let mut reader = serde_json::Deserializer::from_str(text);
        DynamicMessage::deserialize(wanted.clone(), &mut reader)
            .and_then(|message| reader.end().map(|()| message))
    };
    read.iter_mut().for_each(|message| mapping::restore(&json, message));
    read.map_err(|e| {
        let fields: Vec<_> = wanted.fields().map(|f| format!("{} ({})", f.name(), type_name(&f))).collect();
        let fields = if fields.is_empty() { "none".to_owned() } else { fields.join(", ") };
        let name = wanted.full_name();
        one_line(&format!("the JSON is not a valid {name}: {e}; its fields are: {fields}"))
    })
}

/// The same types, in which a `float` or `double` that is set is always encoded. prost-reflect otherwise takes -0.0
/// for the default, and leaves it out.
pub fn with_explicit_zeros(types: &DescriptorPool) -> Option<DescriptorPool> {
    fn mark(message: &mut DescriptorProto) {
        for field in message.field.iter_mut().filter(|field| field.label() == Label::Optional) {
            if matches!(field.r#type(), Type::Double | Type::Float) && field.oneof_index.is_none() {
                field.proto3_optional = Some(true);
            }
        }
        message.nested_type.iter_mut().for_each(mark);
    }
    let mut file: Vec<_> = types.file_descriptor_protos().cloned().collect();
    file.iter_mut().flat_map(|file| &mut file.message_type).for_each(mark);
    DescriptorPool::from_file_descriptor_set(FileDescriptorSet { file }).ok()
}

fn type_name(field: &prost_reflect::FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Message(m) => m.name().to_owned(),
        Kind::Enum(e) => e.name().to_owned(),
        plain => format!("{plain:?}").to_lowercase(),
    };
    match (field.is_map(), field.is_list()) {
        (true, _) => "map".to_owned(),
        (_, true) => format!("list of {kind}"),
        _ => kind,
    }
}

pub fn encoded(request: &DynamicMessage) -> Bytes {
    request.encode_to_vec().into()
}

pub fn reply_of(method: &MethodDescriptor, encoded: &[u8]) -> Result<DynamicMessage, Status> {
    let decoded = DynamicMessage::decode(method.output(), encoded);
    decoded.map_err(|e| Status::internal(format!("the reply cannot be decoded: {e}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(wanted: &MessageDescriptor, text: &str) -> DynamicMessage {
        parse(wanted.clone(), text, serde_json::from_str(text).unwrap()).unwrap()
    }

    #[test]
    fn exponents_empty_anys_and_negative_zeros_arrive_and_come_back() {
        let mut types = DescriptorPool::global();
        types.decode_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET).unwrap();
        let exact = with_explicit_zeros(&types).unwrap();
        for (kind, text, back) in [
            ("rpc.Status", r#"{"code":"1e1","details":[{}]}"#, r#"{"code":10,"details":[{}]}"#),
            ("protobuf.Int64Value", r#""9.007199254740993e15""#, r#""9007199254740993""#),
            ("protobuf.DoubleValue", "-0.0", "-0.0"),
            ("protobuf.FloatValue", r#""-0""#, "-0.0"),
            ("protobuf.Struct", r#"{"a":"1e3","b":{}}"#, r#"{"a":"1e3","b":{}}"#),
        ] {
            let name = format!("google.{kind}");
            let sent = parsed(&exact.get_message_by_name(&name).unwrap(), text).encode_to_vec();
            let reply = DynamicMessage::decode(types.get_message_by_name(&name).unwrap(), &*sent).unwrap();
            let shown = super::super::json::Writer::new(&types).message(&reply);
            assert_eq!(shown.to_string(), serde_json::from_str::<Json>(back).unwrap().to_string());
        }
    }

    #[test]
    fn every_double_is_sent_as_it_was_written() {
        let types =
            with_explicit_zeros(&DescriptorPool::decode(wardkeep_proto::FILE_DESCRIPTOR_SET).unwrap())
                .unwrap();
        let wanted = types.get_message_by_name("wardkeep.v1.CallResults").unwrap();
        let mut dice = fastrand::Rng::with_seed(1);
        let random = (0..1_000).map(|_| dice.f64() * 200.0 - 100.0);
        for value in [0.999_999_999_999_999_9, -0.0].into_iter().chain(random) {
            let sent = parsed(&wanted, &format!(r#"{{"perSecond": {value:?}}}"#)).encode_to_vec();
            assert_eq!(sent[1..], f64::to_le_bytes(value), "{value:?}");
        }
    }
}
