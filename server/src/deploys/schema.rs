//! Compares the descriptors of two releases, by the rules of protobuf's language guide for updating a message type.
//!
//! Types are paired by the methods and fields that use them, so the name of a type does not matter.

use std::collections::{BTreeMap, BTreeSet};

use prost::{DecodeError, Message as _};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet, MethodDescriptorProto,
    field_descriptor_proto::{Label, Type},
};
use wardkeep_proto::{descriptors::methods_in, v1::SchemaChange};

/// Most changes that are reported. Those that break callers come first.
pub const MAX_CHANGES: usize = 64;

/// Methods by their paths, and types by their full names, which begin with a dot.
#[derive(Debug, Default)]
pub struct Schema {
    methods: BTreeMap<String, MethodDescriptorProto>,
    messages: BTreeMap<String, DescriptorProto>,
    enums: BTreeMap<String, EnumDescriptorProto>,
}

impl Schema {
    /// Reads encoded `FileDescriptorSet`s. Of two things with the same name, the first counts.
    ///
    /// # Errors
    /// Fails if a set cannot be decoded.
    pub fn read(sets: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Self, DecodeError> {
        let mut schema = Self::default();
        for set in sets {
            for file in FileDescriptorSet::decode(set.as_ref())?.file {
                let scope =
                    if file.package().is_empty() { String::new() } else { format!(".{}", file.package()) };
                for (path, method) in methods_in(&file) {
                    schema.methods.entry(path).or_insert_with(|| method.clone());
                }
                schema.add_types(&scope, file.message_type, file.enum_type);
            }
        }
        Ok(schema)
    }

    fn add_types(&mut self, scope: &str, messages: Vec<DescriptorProto>, enums: Vec<EnumDescriptorProto>) {
        for described in enums {
            self.enums.entry(format!("{scope}.{}", described.name())).or_insert(described);
        }
        for mut message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add_types(
                &name,
                std::mem::take(&mut message.nested_type),
                std::mem::take(&mut message.enum_type),
            );
            self.messages.entry(name).or_insert(message);
        }
    }

    fn methods_of(&self, service: &str) -> impl Iterator<Item = (&String, &MethodDescriptorProto)> {
        self.methods.iter().filter(move |(path, _)| path.split('/').nth(1) == Some(service))
    }

    /// Whether it has the methods of this service.
    pub fn describes(&self, service: &str) -> bool {
        self.methods_of(service).next().is_some()
    }

    /// What has changed for callers of these services.
    pub fn changes_to<'a>(
        &self,
        new: &Self,
        services: impl IntoIterator<Item = &'a String>,
    ) -> Vec<SchemaChange> {
        let mut walk = Walk { old: self, new, pairs: Vec::new(), found: Vec::new() };
        for (path, method) in services.into_iter().flat_map(|service| self.methods_of(service)) {
            walk.method(path, method);
        }
        let mut seen = BTreeSet::new();
        while let Some((old, new)) = walk.pairs.pop() {
            if seen.insert((old, new)) {
                walk.messages(old, new);
                walk.enums(old, new);
            }
        }
        let mut found = walk.found;
        found.sort_by(|a, b| (!a.breaks, &a.name).cmp(&(!b.breaks, &b.name)));
        found.dedup();
        found.truncate(MAX_CHANGES);
        found
    }
}

struct Walk<'a> {
    old: &'a Schema,
    new: &'a Schema,
    /// The names of types that have yet to be compared.
    pairs: Vec<(&'a str, &'a str)>,
    found: Vec<SchemaChange>,
}

impl<'a> Walk<'a> {
    fn breaks(&mut self, name: &str, what: impl Into<String>) {
        self.found.push(SchemaChange { name: name.to_owned(), what: what.into(), breaks: true });
    }

    fn warns(&mut self, name: &str, what: impl Into<String>) {
        self.found.push(SchemaChange { name: name.to_owned(), what: what.into(), breaks: false });
    }

    fn method(&mut self, path: &str, old: &'a MethodDescriptorProto) {
        let Some(new) = self.new.methods.get(path) else { return self.breaks(path, "is gone") };
        if (old.client_streaming(), old.server_streaming())
            != (new.client_streaming(), new.server_streaming())
        {
            self.breaks(path, "streams in another way");
        }
        self.pairs.push((old.input_type(), new.input_type()));
        self.pairs.push((old.output_type(), new.output_type()));
    }

    fn messages(&mut self, old_name: &str, new_name: &str) {
        let Some((old, new)) = self.old.messages.get(old_name).zip(self.new.messages.get(new_name)) else {
            return;
        };
        for field in &old.field {
            let name = member(old_name, field.name());
            let namesake = new.field.iter().find(|it| it.name == field.name);
            match (namesake, new.field.iter().find(|it| it.number == field.number)) {
                (Some(moved), _) if moved.number != field.number => {
                    self.breaks(&name, format!("has number {}, not {}", moved.number(), field.number()));
                }
                (_, Some(same)) => self.fields(&name, field, same),
                (_, None) if field.label() == Label::Required => {
                    self.breaks(&name, "is gone, and was required")
                }
                (_, None) => self.warns(&name, "is gone"),
            }
        }
        for field in new.field.iter().filter(|it| it.label() == Label::Required) {
            if !old.field.iter().any(|it| it.number == field.number && it.label() == Label::Required) {
                self.breaks(&member(old_name, field.name()), "is now required");
            }
        }
    }

    fn fields(&mut self, name: &str, old: &'a FieldDescriptorProto, new: &'a FieldDescriptorProto) {
        let (old_kind, new_kind) = (old.r#type(), new.r#type());
        let repeats = |field: &FieldDescriptorProto| field.label() == Label::Repeated;
        let other_type = || format!("is {}, not {}", type_of(new), type_of(old));
        // Lists of numbers are packed, and a single number cannot be read from that.
        let is_packed = !matches!(old_kind, Type::String | Type::Bytes | Type::Message | Type::Group);
        if !is_compatible(old_kind, new_kind) || repeats(old) != repeats(new) && is_packed {
            return self.breaks(name, other_type());
        }
        if old_kind != new_kind || repeats(old) != repeats(new) {
            self.warns(name, other_type());
        } else if old.name != new.name {
            self.warns(name, format!("is now named `{}`", new.name()));
        } else if old.json_name.as_ref().zip(new.json_name.as_ref()).is_some_and(|(old, new)| old != new) {
            self.warns(name, format!("has the JSON name `{}`", new.json_name()));
        }
        self.pairs.push((old.type_name(), new.type_name()));
    }

    fn enums(&mut self, old_name: &str, new_name: &str) {
        let Some((old, new)) = self.old.enums.get(old_name).zip(self.new.enums.get(new_name)) else { return };
        for value in &old.value {
            let name = member(old_name, value.name());
            match new.value.iter().find(|it| it.name == value.name) {
                Some(same) if same.number() == value.number() => {}
                Some(moved) => {
                    self.breaks(&name, format!("has number {}, not {}", moved.number(), value.number()))
                }
                None => self.warns(&name, "is gone, or has another name"),
            }
        }
    }
}

fn member(of: &str, name: &str) -> String {
    format!("{}.{name}", of.trim_start_matches('.'))
}

/// As it is written in a .proto file.
fn type_of(field: &FieldDescriptorProto) -> String {
    let name = match field.type_name().rsplit_once('.') {
        Some((_, name)) => name.to_owned(),
        None => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    };
    if field.label() == Label::Repeated { format!("repeated {name}") } else { name }
}

/// Whether a value of one type can be read as the other.
fn is_compatible(old: Type, new: Type) -> bool {
    const FAMILIES: [&[Type]; 6] = [
        &[Type::Int32, Type::Uint32, Type::Int64, Type::Uint64, Type::Bool, Type::Enum],
        &[Type::Sint32, Type::Sint64],
        &[Type::Fixed32, Type::Sfixed32],
        &[Type::Fixed64, Type::Sfixed64],
        &[Type::String, Type::Bytes],
        &[Type::Message, Type::Bytes],
    ];
    old == new || FAMILIES.iter().any(|family| family.contains(&old) && family.contains(&new))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = r#"syntax = "proto3"; package t;
        enum Kind { NONE = 0; BIG = 1; }
        message Item { int32 n = 1; string text = 2; Kind kind = 3; Item next = 4; }
        message Unused { int32 n = 7; }
        message Order { Item item = 1; }
        service S { rpc Get(Order) returns (Item); rpc Put(Item) returns (Item); }"#;

    fn schema(text: &str) -> Schema {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("t.proto"), text).unwrap();
        Schema::read([protox::compile(["t.proto"], [dir.path()]).unwrap().encode_to_vec()]).unwrap()
    }

    #[test]
    fn what_breaks_the_wire_is_told_from_what_breaks_only_json() {
        for (from, to, expected) in [
            ("int32 n = 1", "int32 n = 13", "breaks: t.Item.n has number 13, not 1"),
            ("int32 n = 1", "sint32 n = 1", "breaks: t.Item.n is sint32, not int32"),
            ("int32 n = 1", "repeated int32 n = 1", "breaks: t.Item.n is repeated int32, not int32"),
            ("BIG = 1", "BIG = 2", "breaks: t.Kind.BIG has number 2, not 1"),
            ("rpc Put(Item) returns (Item);", "", "breaks: /t.S/Put is gone"),
            ("Put(Item)", "Put(stream Item)", "breaks: /t.S/Put streams in another way"),
            ("int32 n = 1", "int64 n = 1", "warns: t.Item.n is int64, not int32"),
            ("string text", "repeated string text", "warns: t.Item.text is repeated string, not string"),
            ("string text", "string words", "warns: t.Item.text is now named `words`"),
            ("string text = 2;", "", "warns: t.Item.text is gone"),
            ("string text = 2;", "string text = 2; bool more = 9;", ""),
            ("n = 7", "n = 8", ""),
            ("Item", "Thing", ""),
        ] {
            let changes = schema(OLD).changes_to(&schema(&OLD.replace(from, to)), &["t.S".to_owned()]);
            let line = |it: &SchemaChange| {
                format!("{}: {} {}", if it.breaks { "breaks" } else { "warns" }, it.name, it.what)
            };
            assert_eq!(changes.iter().map(line).collect::<String>(), expected);
        }
    }
}
