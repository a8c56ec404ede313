//! The JSON Schemas of the [values](crate::values) that have a parser of their own.

use schemars::{Schema, SchemaGenerator, json_schema};

pub(super) fn text(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": ["string", "integer", "boolean"] })
}

pub(super) fn texts(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "additionalProperties": text(generator) })
}

pub(super) fn command(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": ["array", "string"], "items": text(generator) })
}

pub(super) fn list(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": ["array", "string"], "items": { "type": "string" } })
}

pub(super) fn bytes(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": ["string", "number"], "minimum": 0, "examples": ["256MiB"] })
}

pub(super) fn any(_: &mut SchemaGenerator) -> Schema {
    json_schema!({})
}
