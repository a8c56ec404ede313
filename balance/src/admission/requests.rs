//! The requests for which an overloaded ward has lately had calls.
//!
//! One request of a user can make many calls, and fails if one of them does. So its calls share the place of the first.

use std::collections::{HashMap, VecDeque};

use uuid::Uuid;

/// Enough for the requests of a few seconds, at a rate at which they make several calls each.
const MAX_REQUESTS: usize = 4_096;

#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    /// The number of its first call.
    pub(super) first_call: u64,
    /// One of its calls has been admitted.
    pub(super) has_begun: bool,
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    known: HashMap<Uuid, Request>,
    /// The oldest first.
    order: VecDeque<Uuid>,
}

impl Requests {
    pub(super) fn get(&mut self, id: Option<Uuid>) -> Option<&mut Request> {
        self.known.get_mut(&id?)
    }

    /// Notes a call that was not refused at its arrival.
    pub(super) fn add(&mut self, id: Option<Uuid>, call: u64) {
        let Some(id) = id.filter(|id| !self.known.contains_key(id)) else { return };
        if self.order.len() == MAX_REQUESTS
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        self.order.push_back(id);
        self.known.insert(id, Request { first_call: call, has_begun: false });
    }
}
