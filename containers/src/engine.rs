//! What all users of a container engine share: its events, its errors and its time limit.

use std::{collections::HashMap, time::Duration};

use bollard::{
    Docker,
    errors::Error,
    models::{EventMessage, EventMessageTypeEnum},
    query_parameters::EventsOptions,
};
use chrono::{DateTime, Utc};
use futures_util::{Stream, TryStreamExt as _};
use wardkeep_proto::{causes::chain, text::clean};

/// How long the engine may take to answer one request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Exit codes of a container that has ended in order, or by the SIGTERM that asked it to.
pub const ORDERLY_EXITS: [i64; 2] = [0, 143];

pub struct Event {
    pub kind: Option<EventMessageTypeEnum>,
    /// That of the container, network or image.
    pub id: String,
    pub action: String,
    pub at: DateTime<Utc>,
    /// With the labels of a container.
    pub attributes: HashMap<String, String>,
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
pub fn events(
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

/// Describes an engine's error and its causes on one line.
pub fn describe(error: &Error) -> String {
    let text = match error {
        Error::DockerResponseServerError { message, status_code } if message.is_empty() => {
            format!("HTTP status {status_code}")
        }
        Error::DockerResponseServerError { message, .. } => message.clone(),
        Error::RequestTimeoutError => {
            format!("no answer within {}", humantime::format_duration(REQUEST_TIMEOUT))
        }
        other => chain(other),
    };
    clean(&text).split_whitespace().collect::<Vec<_>>().join(" ")
}
