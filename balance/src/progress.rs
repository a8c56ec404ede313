//! How far an attempt got, and what it cost its member.

use std::{fmt, time::Duration};

use wardkeep_proto::v1::Fate;

/// What a losing attempt cost its member, as the member reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cost {
    /// How far the attempt got: still queued, running or finished.
    pub fate: Fate,
    /// Time since its work began. `None` if it never did.
    pub wall: Option<Duration>,
    /// The part of that time in which it was worked on.
    pub busy: Option<Duration>,
}

impl Cost {
    #[doc(hidden)]
    pub const fn new(fate: Fate, wall: Option<Duration>, busy: Option<Duration>) -> Self {
        Self { fate, wall, busy }
    }

    /// Reads the trailer `wardkeep-fate` of an attempt that was withdrawn, such as
    /// `running;wall=1234;busy=56`. Times are in microseconds. Unknown keys are ignored.
    #[doc(hidden)]
    pub fn read(text: &str) -> Option<Self> {
        let mut parts = text.split(';');
        let fate = match parts.next()? {
            "queued" => Fate::Queued,
            "running" => Fate::Running,
            "finished" => Fate::Finished,
            _ => return None,
        };
        let mut cost = Self { fate, wall: None, busy: None };
        for part in parts {
            let (key, micros) = part.split_once('=')?;
            let time = Some(Duration::from_micros(micros.parse().ok()?));
            match key {
                "wall" => cost.wall = time,
                "busy" => cost.busy = time,
                _ => {}
            }
        }
        Some(cost)
    }
}

/// How far an attempt got. Phases only advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
#[non_exhaustive]
pub enum AttemptPhase {
    /// The client is connecting, or waits for a free stream. Nothing of the request's body has been sent.
    Connect,
    /// The request is being sent.
    Send,
    /// The request has been sent, and the client waits for the reply's headers.
    Headers,
    /// The reply is being read.
    Body,
}

impl fmt::Display for AttemptPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_read_as_nodes_write_it_and_anything_else_is_refused() {
        let read = Cost::read("running;wall=1234;busy=56").unwrap();
        let micros = |n| Some(Duration::from_micros(n));
        assert_eq!((read.fate, read.wall, read.busy), (Fate::Running, micros(1_234), micros(56)));
        assert_eq!(Cost::read("queued"), Some(Cost { fate: Fate::Queued, wall: None, busy: None }));
        assert_eq!(Cost::read("finished;wall=1;later=2").map(|cost| cost.wall), Some(micros(1)));
        for bad in ["", "gone", "running;wall", "running;wall=-1", "running;wall=1e3"] {
            assert_eq!(Cost::read(bad), None, "{bad}");
        }
    }
}
