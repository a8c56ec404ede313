//! Answers requests for the output of programs. Each request gets one answer: at once if there are new lines,
//! otherwise when there are some or when the time of the request is up.
//!
//! Lines are kept in the bounded [`Tail`](wardkeep_process::Tail) of the ward and nowhere else. A client that reads
//! more slowly than the program prints misses lines, and is told how many. The disk is used on other threads.

use std::time::Duration;

use tokio::task::JoinSet;
use wardkeep_proto::{Error, v1};
use wardkeep_server::wire;

use crate::{error::NodeError, ward::WardTable};

/// Most requests that can wait. Further ones are answered at once.
const MAX_WAITING: usize = 64;

/// Longest time that a request can wait.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Most answers that are read from the disk at a time. Further requests get what is in memory.
const MAX_READS: usize = 64;

/// Most lines, and most bytes, in one answer.
const PAGE_LIMITS: (usize, usize) = (500, 64 * 1_024);

/// Requests that have no answer yet, each with the time by which it gets one.
#[derive(Default)]
pub(crate) struct OutputRequests {
    waiting: Vec<(v1::ReadOutput, Duration)>,
    /// Answers that come from the disk.
    pub(crate) reads: JoinSet<v1::Output>,
    writes: JoinSet<()>,
}

impl OutputRequests {
    pub(crate) fn add(&mut self, asked: v1::ReadOutput, now: Duration) {
        let wait = wire::to_duration(asked.wait).filter(|_| self.waiting.len() < MAX_WAITING);
        self.waiting.push((asked, now + wait.unwrap_or_default().min(MAX_WAIT)));
    }

    /// Answers requests for which there are new lines, or whose time is up.
    pub(crate) fn take_answers(&mut self, host: &WardTable, now: Duration) -> Vec<v1::Output> {
        let is_due = |(asked, until): &mut (v1::ReadOutput, Duration)| {
            let tail = host.output(asked.slot);
            now >= *until || tail.is_none_or(|tail| tail.newest() > asked.after_sequence)
        };
        let mut answers = Vec::new();
        for (asked, _) in self.waiting.extract_if(.., is_due) {
            match host.output(asked.slot) {
                Some(tail) if self.reads.len() < MAX_READS && tail.needs_disk(&asked) => {
                    let tail = tail.clone();
                    self.reads.spawn_blocking(move || v1::Output {
                        id: asked.id,
                        ..tail.read_disk(&asked, PAGE_LIMITS)
                    });
                }
                _ => answers.push(answer(host, &asked)),
            }
        }
        answers
    }

    /// Has new output written to the disk, unless the last write still goes on.
    pub(crate) fn write(&mut self, host: &WardTable) {
        while self.writes.try_join_next().is_some() {}
        let tails = if self.writes.is_empty() { host.unwritten_output() } else { Vec::new() };
        if !tails.is_empty() {
            self.writes.spawn_blocking(move || tails.iter().for_each(|tail| drop(tail.flush())));
        }
    }

    /// Writes all output, and waits for that.
    pub(crate) async fn finish_writing(&mut self, host: &WardTable) {
        self.writes.join_next().await;
        self.write(host);
        self.writes.join_next().await;
    }

    /// Forgets all requests, because nobody waits for the answers any more.
    pub(crate) fn clear(&mut self) {
        self.waiting.clear();
        self.reads.detach_all();
    }
}

fn answer(host: &WardTable, asked: &v1::ReadOutput) -> v1::Output {
    let output = match host.output(asked.slot) {
        Some(tail) => tail.read(asked, PAGE_LIMITS),
        None => {
            let what = format!("node {} has no process ward in slot {}", host.home.node, asked.slot);
            let error = Error::from(NodeError::Misconfigured(what)).into_proto();
            v1::Output { error: Some(error), ..Default::default() }
        }
    };
    v1::Output { id: asked.id, ..output }
}
