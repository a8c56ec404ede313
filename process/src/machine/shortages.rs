//! Says what the machine is short of, with the kernel's figures. Whether that harms anybody is for the supervisor to say.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use procfs::process::{LimitValue, Process};
use procfs::sys::fs::{FileState, file_nr};
use tokio::time::Instant;
use wardkeep_proto::v1::{self, Resource};
use wardkeep_server::open_files;

use super::{Machine, Memory, cpu};

/// Failed calls count for a minute, so their cause has to be named for as long.
const SHOWN_FOR: Duration = Duration::from_secs(60);

/// With less than this share of the memory free, the kernel drops the code of programs and reads it again.
const LEAST_FREE: f64 = 0.02;

/// A process that has run out of files keeps closing and opening a few.
const FILES_MARGIN: u64 = 4;

/// What one look has found.
pub struct Sample {
    cpu: cpu::Counters,
    memory: Option<Memory>,
    open_files: Option<String>,
}

impl Sample {
    /// `programs` has the PIDs of wards, with their names.
    pub fn take(programs: &[(i32, Arc<str>)]) -> Self {
        let of_program = |(pid, ward): &(i32, Arc<str>)| {
            let (open, limit) = files_if_used_up(*pid)?;
            Some(format!(
                "PID {pid} of {ward} has {open} of its {limit} open; raise `ulimit -n` or LimitNOFILE"
            ))
        };
        let open_files = open_files::take_shortage().or_else(|| programs.iter().find_map(of_program));
        Self {
            cpu: cpu::Counters::read(),
            memory: Memory::read(),
            open_files: open_files.or_else(files_of_machine),
        }
    }
}

fn files_if_used_up(pid: i32) -> Option<(u64, u64)> {
    let process = Process::new(pid).ok()?;
    let open = process.fd_count().ok()? as u64;
    let LimitValue::Value(limit) = process.limits().ok()?.max_open_files.soft_limit else { return None };
    (open + FILES_MARGIN >= limit).then_some((open, limit))
}

fn files_of_machine() -> Option<String> {
    let FileState { allocated: open, max: limit, .. } = file_nr().ok()?;
    (open >= limit - limit / 100)
        .then(|| format!("the machine has {open} of {limit} open; raise fs.file-max"))
}

/// Those of the last minute.
#[derive(Default)]
pub struct Shortages {
    cpu: Option<cpu::Counters>,
    /// The latest of each resource.
    seen: BTreeMap<Resource, (String, Instant)>,
}

impl Shortages {
    pub fn update(&mut self, sample: Sample, machine: &Machine) -> v1::Shortages {
        let cpu = self.cpu.as_ref().and_then(|before| sample.cpu.shortage_since(before));
        self.cpu = Some(sample.cpu);
        let memory = sample.memory.and_then(|memory| match machine.kills_within(SHOWN_FOR) {
            0 => ((memory.free as f64) < memory.total as f64 * LEAST_FREE).then(|| format!("only {memory}")),
            1 => Some(format!("the kernel has killed 1 process (OOM) in the last minute; {memory}")),
            kills => {
                Some(format!("the kernel has killed {kills} processes (OOM) in the last minute; {memory}"))
            }
        });

        // Its text already covers the last minute.
        self.seen.remove(&Resource::Memory);
        self.seen.retain(|_, (_, at)| at.elapsed() < SHOWN_FOR);
        for (resource, text) in
            [(Resource::Memory, memory), (Resource::Cpu, cpu), (Resource::OpenFiles, sample.open_files)]
        {
            self.seen.extend(text.map(|text| (resource, (text, Instant::now()))));
        }

        let message = |(resource, (text, _)): (&Resource, &(String, Instant))| v1::Shortage {
            resource: (*resource).into(),
            text: text.clone(),
        };
        v1::Shortages { all: self.seen.iter().map(message).collect() }
    }
}
