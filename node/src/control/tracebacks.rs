//! Adds what a program has printed to the errors of its requests, before they go to the supervisor.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use wardkeep_process::traceback;
use wardkeep_proto::{date, error::Code, v1};

use crate::ward::WardTable;

/// Many frameworks print their traceback after the reply, and that of a container has to pass the engine.
const PRINTED_WITHIN: Duration = Duration::from_millis(250);

/// Only so many errors of a group in one message get theirs, so that a flood does not hold up heartbeats.
const MAX_PER_GROUP: usize = 8;

/// Messages, each with the time until which it waits. The control loop adds one at most in each of its turns.
#[derive(Default)]
pub(crate) struct Tracebacks(VecDeque<(Duration, v1::ErrorRecords)>);

impl Tracebacks {
    pub(crate) fn add(&mut self, message: v1::ErrorRecords, now: Duration) {
        let due = if message.records.iter().any(may_have_one) { now + PRINTED_WITHIN } else { now };
        self.0.push_back((due, message));
    }

    /// The next message, if it has waited long enough.
    pub(crate) fn take(&mut self, wards: &WardTable, now: Duration) -> Option<v1::ErrorRecords> {
        if self.0.front()?.0 > now {
            return None;
        }
        let (_, mut message) = self.0.pop_front()?;
        let mut by_group = HashMap::<String, usize>::new();
        // Lists show the last error of a group.
        for error in message.records.iter_mut().rev().filter(|error| may_have_one(error)) {
            let count = by_group.entry(error.group_hash.clone()).or_default();
            *count += 1;
            if *count <= MAX_PER_GROUP {
                error.output = find(error, wards).unwrap_or_default();
            }
        }
        Some(message)
    }
}

fn may_have_one(error: &v1::Error) -> bool {
    let is_fault = matches!(Code::from_i32(error.code), Code::Unknown | Code::Internal | Code::Unavailable);
    is_fault && error.copy > 0
}

fn find(error: &v1::Error, wards: &WardTable) -> Option<Vec<String>> {
    let tail = wards.output(wards.slot(&error.ward)?)?;
    let arrived = date(error.hops.last()?.entered_at)?;
    Some(traceback::closest(&tail.printed(error.copy, arrived), date(error.occurred_at)?))
}
