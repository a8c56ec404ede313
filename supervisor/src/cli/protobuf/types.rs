//! The message types of a server. Starts with those of one method, and looks up the types in `Any`s through
//! reflection when it meets them.

use std::collections::BTreeSet;

use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use prost_types::FileDescriptorSet;
use serde_json::Value as Json;
use tonic::Status;
use wardkeep_config::protobuf::{dynamic, grown, json::Writer, mapping};
use wardkeep_console::operator::{exit::Failure, session::Session};

use crate::cli::protobuf::reflect::Reflection;

/// Maximum number of types that are looked up for one command. Other `Any`s are shown as base64.
const MAX_LOOKUPS: usize = 100;

/// The types known so far, and the server to ask for more.
pub(crate) struct Types<'a> {
    pub(crate) method: MethodDescriptor,
    session: &'a Session,
    /// Address of the server.
    address: String,
    known: DescriptorPool,
    asked: BTreeSet<String>,
    /// See [`dynamic::with_explicit_zeros`].
    keeps_zeros: bool,
}

impl<'a> Types<'a> {
    /// The types of a method, and the standard error details (`google.rpc.BadRequest` and others).
    pub(crate) fn of(method: &MethodDescriptor, session: &'a Session, address: String) -> Self {
        let known = method.parent_pool().clone();
        let details = FileDescriptorSet::decode(tonic_types::pb::FILE_DESCRIPTOR_SET).unwrap_or_default();
        let known = grown(&known, details.file).unwrap_or(known);
        Self { method: method.clone(), session, address, known, asked: BTreeSet::new(), keeps_zeros: false }
    }

    /// Parses the JSON of a request.
    ///
    /// # Errors
    /// Fails if the JSON is not a valid request of the method.
    pub(crate) async fn request(&mut self, text: &str) -> Result<DynamicMessage, Failure> {
        let mut named = BTreeSet::new();
        let json = serde_json::from_str(text).unwrap_or_default();
        any_types(&json, &mut named);
        named.retain(|name| self.known.get_message_by_name(name).is_none());
        self.look_up(named).await;
        if !self.keeps_zeros && has_negative_zero(&json) {
            self.known = dynamic::with_explicit_zeros(&self.known).unwrap_or_else(|| self.known.clone());
            self.keeps_zeros = true;
        }
        let input = self.method.input();
        let wanted = self.known.get_message_by_name(input.full_name()).unwrap_or(input);
        dynamic::parse(wanted, text, json).map_err(Failure::usage)
    }

    /// Converts a reply to JSON.
    pub(crate) async fn reply(&mut self, message: &DynamicMessage) -> Json {
        self.write(|writer| writer.message(message)).await
    }

    /// Converts the details of a failed call to JSON, without our own record of the error, which is shown
    /// elsewhere.
    ///
    /// `recorded` says that the error's ID can be looked up. If it cannot, the details after our record are
    /// left out, because this process added them and they contain that ID.
    pub(crate) async fn details(&mut self, status: &Status, recorded: bool) -> Vec<Json> {
        let mut details = tonic_types::pb::Status::decode(status.details()).unwrap_or_default().details;
        if let Some(ours) = details.iter().position(|detail| detail.type_url.contains("/wardkeep.v1.")) {
            details.remove(ours);
            details.truncate(if recorded { details.len() } else { ours });
        }
        let mut shown = Vec::new();
        for detail in &details {
            shown.push(self.write(|writer| writer.any(&detail.type_url, &detail.value)).await);
        }
        shown
    }

    /// Writes JSON. Repeats that as long as types are missing and the server can describe them.
    async fn write(&mut self, write: impl Fn(&mut Writer<'_>) -> Json) -> Json {
        loop {
            let mut writer = Writer::new(&self.known);
            let json = write(&mut writer);
            let missing = writer.missing;
            if !self.look_up(missing).await {
                return json;
            }
        }
    }

    /// Asks the server for missing types. Returns whether it described any.
    async fn look_up(&mut self, missing: BTreeSet<String>) -> bool {
        let room = MAX_LOOKUPS.saturating_sub(self.asked.len());
        let new: Vec<String> = missing.difference(&self.asked).take(room).cloned().collect();
        if new.is_empty() {
            return false;
        }
        self.asked.extend(new.iter().cloned());
        // If the server does not answer, the `Any` is shown as base64.
        let Ok(mut server) = Reflection::open(self.session, &self.address).await else { return false };
        let mut found = false;
        for name in new {
            let Ok(files) = server.defining(&name).await else { continue };
            if let Ok(known) = grown(&self.known, files) {
                (self.known, found) = (known, true);
            }
        }
        found
    }
}

fn has_negative_zero(json: &Json) -> bool {
    match json {
        Json::Array(items) => items.iter().any(has_negative_zero),
        Json::Object(fields) => fields.values().any(has_negative_zero),
        _ => mapping::is_negative_zero(json),
    }
}

/// Collects the types of all `Any`s in a request.
fn any_types(json: &Json, named: &mut BTreeSet<String>) {
    match json {
        Json::Array(items) => items.iter().for_each(|item| any_types(item, named)),
        Json::Object(fields) => {
            let url = fields.get("@type").and_then(Json::as_str);
            named.extend(url.and_then(|url| url.rsplit('/').next()).map(str::to_owned));
            fields.values().for_each(|value| any_types(value, named));
        }
        _ => {}
    }
}
