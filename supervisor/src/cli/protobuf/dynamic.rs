//! Messages whose type is known only at run time: parsing from JSON, and a codec for tonic.

use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use crate::report::format::one_line;

/// Parses protobuf JSON as a message of the `wanted` type.
///
/// # Errors
/// One line that says what is wrong, where, and which fields the message has.
pub(crate) fn parse(wanted: MessageDescriptor, text: &str) -> Result<DynamicMessage, String> {
    let mut reader = serde_json::Deserializer::from_str(text);
    let read = DynamicMessage::deserialize(wanted.clone(), &mut reader);
    read.and_then(|message| reader.end().map(|()| message)).map_err(|e| {
        let fields: Vec<_> = wanted.fields().map(|f| format!("{} ({})", f.name(), type_name(&f))).collect();
        let fields = if fields.is_empty() { "none".to_owned() } else { fields.join(", ") };
        let name = wanted.full_name();
        one_line(&format!("the JSON is not a valid {name}: {e}; its fields are: {fields}"))
    })
}

fn type_name(field: &prost_reflect::FieldDescriptor) -> String {
    let kind = match field.kind() {
        prost_reflect::Kind::Message(m) => m.name().to_owned(),
        prost_reflect::Kind::Enum(e) => e.name().to_owned(),
        plain => format!("{plain:?}").to_lowercase(),
    };
    match (field.is_map(), field.is_list()) {
        (true, _) => "map".to_owned(),
        (_, true) => format!("list of {kind}"),
        _ => kind,
    }
}

/// Codec of one method. It holds the type of the reply. A request message knows its own type.
#[derive(Clone, Debug)]
pub(crate) struct DynamicCodec(pub(crate) MessageDescriptor);

impl Codec for DynamicCodec {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, item: DynamicMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode(buffer).map_err(|e| Status::internal(format!("the request cannot be encoded: {e}")))
    }
}

impl Decoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let decoded = DynamicMessage::decode(self.0.clone(), buffer);
        decoded.map(Some).map_err(|e| Status::internal(format!("the reply cannot be decoded: {e}")))
    }
}
