//! Whether the machine had enough CPU during a run.

use std::{fmt, time::Duration};

use super::Result;

/// proc_stat(5) counts in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// The ticks of all cores since the machine started.
#[derive(Clone, Copy)]
pub(super) struct CpuTimes {
    busy: f64,
    idle: f64,
    stolen: f64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct CpuUse {
    /// The share of all cores that was in use.
    pub(super) busy: f64,
    /// The share of one core that the host of a virtual machine has withheld.
    pub(super) stolen: f64,
}

impl CpuTimes {
    pub(super) fn read() -> Result<Self> {
        Self::parse(&std::fs::read_to_string("/proc/stat")?)
    }

    fn parse(text: &str) -> Result<Self> {
        let ticks: Vec<f64> = text.split_whitespace().skip(1).map_while(|word| word.parse().ok()).collect();
        let [user, nice, system, idle, iowait, irq, softirq, stolen, ..] = ticks[..] else {
            return Err("/proc/stat has no steal time".into());
        };
        Ok(Self { busy: user + nice + system + irq + softirq, idle: idle + iowait, stolen })
    }

    pub(super) fn since(self, before: Self, elapsed: Duration) -> CpuUse {
        let busy = self.busy - before.busy;
        CpuUse {
            busy: busy / (busy + self.idle - before.idle),
            stolen: (self.stolen - before.stolen) / TICKS_PER_SECOND / elapsed.as_secs_f64(),
        }
    }
}

impl fmt::Display for CpuUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.0} % busy, {:.0} % of a core withheld by the host",
            self.busy * 100.0,
            self.stolen * 100.0
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_readings_give_the_busy_and_the_withheld_share() {
        let before = CpuTimes::parse("cpu  100 0 50 900 10 0 5 7 0 0\ncpu0 1 2 3").unwrap();
        let after = CpuTimes::parse("cpu  1100 0 400 1350 10 0 5 207 0 0\ncpu0 1 2 3").unwrap();
        let used = after.since(before, Duration::from_secs(10));
        assert_eq!(used.to_string(), "75 % busy, 20 % of a core withheld by the host");
    }
}
