//! Restarts, work, memory and CPU of a ward, and their sums for several.

use wardkeep_proto::v1::{Fleet, Node, Ward};

use crate::names::{name_of, wards_of};

/// The values that lists show, and by which they are sorted. A node has the sums of its wards.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    pub started: Option<(i64, i32)>,
    pub restarts: u64,
    pub work: u64,
    /// Bytes used by process wards. `None`: there are none, or they have not been measured.
    pub memory: Option<u64>,
    /// CPU cores used by process wards. `None`: as above.
    pub cpu: Option<f64>,
}

impl Figures {
    pub fn of_ward(ward: &Ward) -> Self {
        Self {
            started: ward.started_at.map(|at| (at.seconds, at.nanos)),
            restarts: ward.restarts,
            work: ward.work_in_progress,
            memory: ward.usage.as_ref().map(|usage| usage.resident_bytes),
            cpu: ward.usage.as_ref().and_then(|usage| usage.cpu_cores),
        }
    }

    pub fn sum<'a>(wards: impl IntoIterator<Item = &'a Ward>) -> Self {
        wards.into_iter().map(Self::of_ward).fold(Self::default(), |sum, ward| Self {
            started: None,
            restarts: sum.restarts + ward.restarts,
            work: sum.work + ward.work,
            memory: ward.memory.map(|memory| memory + sum.memory.unwrap_or_default()).or(sum.memory),
            cpu: ward.cpu.map(|cpu| cpu + sum.cpu.unwrap_or_default()).or(sum.cpu),
        })
    }

    pub fn of_node(fleet: &Fleet, node: &Node) -> Self {
        let started = node.info.as_ref().and_then(|info| info.started_at);
        let wards = Self::sum(wards_of(fleet, name_of(node)));
        Self { started: started.map(|at| (at.seconds, at.nanos)), ..wards }
    }
}
