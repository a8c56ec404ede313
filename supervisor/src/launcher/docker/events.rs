//! Reads the events of a container engine.

use std::collections::HashMap;

use bollard::{
    Docker,
    errors::Error,
    models::{EventMessage, EventMessageTypeEnum},
    query_parameters::EventsOptions,
};
use chrono::{DateTime, Utc};
use futures_util::{Stream, TryStreamExt as _};

pub(crate) struct Event {
    pub(crate) kind: Option<EventMessageTypeEnum>,
    /// That of the container, network or image.
    pub(crate) id: String,
    pub(crate) action: String,
    pub(crate) at: DateTime<Utc>,
    /// With the labels of a container.
    pub(crate) attributes: HashMap<String, String>,
}

impl From<EventMessage> for Event {
    fn from(message: EventMessage) -> Self {
        let actor = message.actor.unwrap_or_default();
        Self {
            kind: message.typ,
            id: actor.id.unwrap_or_default(),
            action: message.action.unwrap_or_default(),
            at: DateTime::from_timestamp_nanos(message.time_nano.unwrap_or_default()),
            attributes: actor.attributes.unwrap_or_default(),
        }
    }
}

/// Without `since`, they begin now. Without `until`, they go on as long as the connection.
pub(crate) fn read(
    docker: &Docker,
    filters: &[(&str, &[&str])],
    since: Option<DateTime<Utc>>,
    until: Option<DateTime<Utc>>,
) -> impl Stream<Item = Result<Event, Error>> + use<> {
    let text = |at: DateTime<Utc>| at.format("%s.%f").to_string();
    let filters = filters
        .iter()
        .map(|(key, values)| (key.to_string(), values.iter().map(ToString::to_string).collect()));
    let options =
        EventsOptions { since: since.map(text), until: until.map(text), filters: Some(filters.collect()) };
    docker.events(Some(options)).map_ok(Event::from)
}
