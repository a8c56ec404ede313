//! JSON Schemas of the configuration files, for editors. The doc comments of the keys are their descriptions.
//! `x-change` says what `config apply` does with a key.

use clap::ValueEnum;
use schemars::{JsonSchema, Schema, generate::SchemaSettings, transform::RecursiveTransform};
use serde_json::{Value as Json, json};

use crate::{NodeFile, SupervisorFile, proxy::ProxyFile};

/// The kinds of configuration files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FileKind {
    /// `wardkeep.toml`, for `wardkeep up`.
    Up,
    /// For `wardkeep serve node`.
    Node,
    /// For `wardkeep serve supervisor`.
    Supervisor,
    /// For `wardkeep proxy`.
    Proxy,
}

/// The schema of a kind of file. It is in draft 7, which the editors' TOML extensions read.
pub fn of(kind: FileKind) -> Json {
    match kind {
        FileKind::Node => root::<NodeFile>(),
        FileKind::Supervisor => root::<SupervisorFile>(),
        FileKind::Proxy => root::<ProxyFile>(),
        FileKind::Up => {
            let mut schema = root::<NodeFile>();
            (schema["title"], schema["description"]) =
                (json!("wardkeep.toml"), json!("The file of `wardkeep up`."));
            for (name, mut table) in
                [("supervisor", root::<SupervisorFile>()), ("proxy", root::<ProxyFile>())]
            {
                table.as_object_mut().map(|keys| keys.remove("$schema"));
                schema["properties"][name] = table;
            }
            schema
        }
    }
}

fn root<T: JsonSchema>() -> Json {
    let settings = SchemaSettings::draft07().with(|it| it.inline_subschemas = true);
    settings
        .with_transform(RecursiveTransform(for_toml))
        .into_generator()
        .into_root_schema_for::<T>()
        .to_value()
}

/// TOML has no null. The defaults of the types are not those that users get, so a description ends with
/// its own: `Default: ...`. docs/reference/keys.md is generated from that.
fn for_toml(schema: &mut Schema) {
    for key in ["default", "writeOnly", "format"] {
        schema.remove(key);
    }
    for key in ["type", "enum", "anyOf"] {
        if let Some(Json::Array(choices)) = schema.get_mut(key) {
            choices.retain(|it| !it.is_null() && (key != "type" || it != "null") && it["type"] != "null");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn undescribed(schema: &Json, found: &mut Vec<String>) {
        for (key, value) in schema["properties"].as_object().into_iter().flatten() {
            found.extend(value["description"].is_null().then(|| key.clone()));
        }
        let inner = schema
            .as_object()
            .into_iter()
            .flat_map(|it| it.values())
            .chain(schema.as_array().into_iter().flatten());
        inner.for_each(|inner| undescribed(inner, found));
    }

    #[test]
    fn each_key_has_a_description() {
        let (schema, mut found) = (of(FileKind::Up), Vec::new());
        undescribed(&schema, &mut found);
        assert_eq!(found, [""; 0]);
        assert_eq!(schema["properties"]["ward"]["items"]["required"], json!(["name", "command"]));
    }
}
