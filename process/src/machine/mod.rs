//! What the machine has left for the programs of this node (decision 24).
//!
//! [`memory`] and [`cpu`] read the figures of the kernel and of each [`cgroup`], and [`shortages`] puts them into words.
//!
//! `node/src/serving/size.rs` knows what a copy takes, and `node/src/serving/pool/room.rs` decides whether it fits.
//! `node/src/serving/plan.rs` says what to do if it does not, and `report/src/shortages.rs` tells the operator.

mod cgroup;
mod cpu;
mod memory;
mod shortages;

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;
use wardkeep_proto::sync::Mutex;

pub use self::{
    memory::Memory,
    shortages::{Sample, Shortages},
};

/// Bounds the list of kills in a storm.
const MAX_KILLS: usize = 1_024;

/// What all wards of a node share.
#[derive(Debug, Default)]
pub struct Machine {
    memory: Mutex<Option<(Memory, Instant)>>,
    kills: Mutex<Kills>,
    reservations: Mutex<Vec<Weak<AtomicU64>>>,
}

#[derive(Debug, Default)]
struct Kills {
    /// `None` before the first look.
    count: Option<u64>,
    /// When the latest ones were noticed.
    times: VecDeque<Instant>,
}

/// The memory that a new process is yet to take, so that two starts do not count on the same. It ends when this is dropped.
#[derive(Debug)]
pub struct Reservation(Arc<AtomicU64>);

impl Reservation {
    pub fn set(&self, bytes: u64) {
        self.0.store(bytes, Relaxed);
    }
}

impl Machine {
    /// What is reserved is not free. The kernel's figures may be so old. `None` if it does not give them.
    pub fn memory(&self, max_age: Duration) -> Option<Memory> {
        let mut known = self.memory.lock();
        if known.is_none_or(|(_, at)| at.elapsed() >= max_age) {
            *known = Memory::read().map(|memory| (memory, Instant::now()));
        }

        let mut memory = known.map(|(memory, _)| memory)?;
        let reserved =
            self.reservations.lock().iter().filter_map(Weak::upgrade).map(|it| it.load(Relaxed)).sum();
        memory.free = memory.free.saturating_sub(reserved);
        Some(memory)
    }

    pub fn reserve(&self, bytes: u64) -> Reservation {
        let reservation = Arc::new(AtomicU64::new(bytes));
        let mut all = self.reservations.lock();
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&reservation));
        Reservation(reservation)
    }

    /// Whether this node has lately started a copy beside others.
    pub fn has_reservations(&self) -> bool {
        self.reservations.lock().iter().any(|it| it.strong_count() > 0)
    }

    /// How many processes the kernel has killed for lack of memory so far.
    pub fn kills(&self) -> u64 {
        let mut kills = self.kills.lock();
        let Some(count) = memory::count_kills() else { return kills.count.unwrap_or_default() };
        let new = count.saturating_sub(kills.count.replace(count).unwrap_or(count));

        kills.times.extend((0..new).take(MAX_KILLS).map(|_| Instant::now()));
        let surplus = kills.times.len().saturating_sub(MAX_KILLS);
        kills.times.drain(..surplus);
        count
    }

    /// The same within this time. A kill counts from when it was noticed.
    pub fn kills_within(&self, time: Duration) -> usize {
        self.kills();
        self.kills.lock().times.iter().filter(|at| at.elapsed() < time).count()
    }
}
