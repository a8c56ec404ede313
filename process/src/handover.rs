//! What a node tells its successor about its programs (decision 22). Files appear as the numbers of their descriptors.
//!
//! Releases before and after this one read it, so no tag may change. Raise [`VERSION`] if they would misread a [`NodeState`].

use std::{os::fd::RawFd, time::Duration};

use prost::Message;
use tokio::time::Instant;
use wardkeep_proto::v1;

pub const NOTE: &str = "node";

/// Environment variable that passes the wards that stay down from one image of this process to the next.
pub const HELD_VARIABLE: &str = "WARDKEEP_HELD";

pub const VERSION: u32 = 1;

/// The part that every release can read.
#[derive(Message)]
pub struct Envelope {
    #[prost(uint32, tag = "1")]
    pub version: u32,
    /// An encoded [`NodeState`].
    #[prost(bytes, tag = "2")]
    pub state: Vec<u8>,
    /// In the order in which wards stop.
    #[prost(message, repeated, tag = "3")]
    pub stops: Vec<Stop>,
    /// See [`v1::UpgradeState::count`].
    #[prost(uint64, tag = "4")]
    pub upgrades: u64,
}

/// How to stop the processes of a ward.
#[derive(Message)]
pub struct Stop {
    #[prost(int32, repeated, tag = "1")]
    pub pids: Vec<i32>,
    #[prost(int32, tag = "2")]
    pub signal: i32,
    #[prost(bool, tag = "3")]
    pub stops_children: bool,
    #[prost(uint64, tag = "4")]
    pub grace_ms: u64,
}

#[derive(Message)]
pub struct NodeState {
    #[prost(message, required, tag = "1")]
    pub info: v1::NodeInfo,
    #[prost(message, repeated, tag = "2")]
    pub wards: Vec<WardState>,
    #[prost(uint32, tag = "3")]
    pub next_slot: u32,
    #[prost(bool, tag = "4")]
    pub is_draining: bool,
    #[prost(uint64, tag = "5")]
    pub epoch: u64,
    /// That of the latest event of its own steward.
    #[prost(uint64, tag = "6")]
    pub event_sequence: u64,
}

#[derive(Message)]
pub struct WardState {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint32, tag = "2")]
    pub slot: u32,
    /// As a supervisor sees it.
    #[prost(message, required, tag = "3")]
    pub view: v1::Ward,
    #[prost(bool, tag = "4")]
    pub is_quarantined: bool,
    #[prost(message, required, tag = "5")]
    pub output: OutputState,
    /// Set if it runs and does not serve.
    #[prost(message, optional, tag = "6")]
    pub process: Option<ProcessState>,
    #[prost(message, optional, tag = "7")]
    pub pool: Option<PoolState>,
    /// The encoded release with which copies start.
    #[prost(bytes, optional, tag = "8")]
    pub release: Option<Vec<u8>>,
    /// For how long its files have had a release that did not pass.
    #[prost(uint64, optional, tag = "9")]
    pub overwritten_ms: Option<u64>,
    #[prost(message, optional, tag = "10")]
    pub offer: Option<OfferState>,
}

#[derive(Message)]
pub struct OutputState {
    #[prost(message, repeated, tag = "1")]
    pub(crate) lines: Vec<v1::OutputLine>,
    #[prost(uint64, tag = "2")]
    pub(crate) newest: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) before_boot: u64,
}

#[derive(Message)]
pub struct PoolState {
    /// The oldest first.
    #[prost(message, repeated, tag = "1")]
    pub copies: Vec<CopyState>,
    /// The number of copies so far.
    #[prost(uint64, tag = "2")]
    pub started: u64,
    /// Its incarnation has ended, and its copies wait for the next one.
    #[prost(bool, tag = "3")]
    pub awaits_incarnation: bool,
}

#[derive(Message)]
pub struct CopyState {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(message, required, tag = "2")]
    pub process: ProcessState,
    /// As in `WARDKEEP_ADDRESS`.
    #[prost(string, tag = "3")]
    pub address: String,
    /// Set once it has been ready.
    #[prost(message, optional, tag = "4")]
    pub offer: Option<OfferState>,
    #[prost(uint64, tag = "5")]
    pub incarnation: u64,
    /// The encoded release that it was to run.
    #[prost(bytes, tag = "6")]
    pub release: Vec<u8>,
    #[prost(message, required, tag = "7")]
    pub marks: v1::ReleaseMarks,
    /// It is of the same generation as a new copy would be.
    #[prost(bool, tag = "8")]
    pub is_current: bool,
    #[prost(bool, tag = "9")]
    pub is_leaving: bool,
    /// If it is a spare: how long it stays.
    #[prost(uint64, optional, tag = "10")]
    pub spare_ms: Option<u64>,
    #[prost(uint64, tag = "11")]
    pub age_ms: u64,
    #[prost(uint64, tag = "12")]
    pub calls: u64,
    #[prost(bool, tag = "13")]
    pub has_answered: bool,
    /// The copy whose sessions it has got.
    #[prost(uint32, optional, tag = "14")]
    pub sessions_of: Option<u32>,
}

#[derive(Message)]
pub struct OfferState {
    #[prost(string, repeated, tag = "1")]
    pub services: Vec<String>,
    #[prost(bytes, repeated, tag = "2")]
    pub descriptors: Vec<Vec<u8>>,
}

#[derive(Clone, Message)]
pub struct ProcessState {
    #[prost(int32, tag = "1")]
    pub pid: i32,
    /// See [`Lifeline`](crate::parent_death::Lifeline).
    #[prost(int32, repeated, tag = "2")]
    pub(crate) lifeline: Vec<RawFd>,
    /// `None` once the stream has ended.
    #[prost(message, optional, tag = "3")]
    pub(crate) stdout: Option<StreamState>,
    #[prost(message, optional, tag = "4")]
    pub(crate) stderr: Option<StreamState>,
    /// Its socket for sd_notify. For a copy: the socket that keeps its address.
    #[prost(int32, optional, tag = "5")]
    pub socket: Option<RawFd>,
    /// The listener of its `WARDKEEP_PROXY`.
    #[prost(int32, optional, tag = "6")]
    pub way_out: Option<RawFd>,
    #[prost(bool, tag = "7")]
    pub has_stop_signal: bool,
    /// By which its [strays](crate::strays) are found. 0: it has none.
    #[prost(uint64, tag = "8")]
    pub(crate) mark: u64,
}

#[derive(Clone, Message)]
pub struct StreamState {
    #[prost(int32, tag = "1")]
    pub(crate) pipe: RawFd,
    /// What has been read of the next line.
    #[prost(bytes, tag = "2")]
    pub(crate) unfinished: Vec<u8>,
}

impl ProcessState {
    pub(crate) fn stream(&mut self, which: v1::OutputStream) -> &mut Option<StreamState> {
        if which == v1::OutputStream::Stderr { &mut self.stderr } else { &mut self.stdout }
    }

    pub fn files(&self) -> impl Iterator<Item = RawFd> {
        let pipes = self.stdout.iter().chain(&self.stderr).map(|stream| stream.pipe);
        pipes.chain(self.lifeline.iter().copied()).chain(self.socket).chain(self.way_out)
    }
}

impl WardState {
    pub fn processes(&self) -> impl Iterator<Item = &ProcessState> {
        self.pool.iter().flat_map(|pool| &pool.copies).map(|copy| &copy.process).chain(&self.process)
    }
}

pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub fn millis_ago(millis: u64) -> Instant {
    Instant::now().checked_sub(Duration::from_millis(millis)).unwrap_or_else(Instant::now)
}
