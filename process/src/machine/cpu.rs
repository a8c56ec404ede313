//! Finds out whether the processors are used up: those of the machine, or the share that a cgroup may take.

use std::{fs, path::Path};

use procfs::{Current as _, CurrentSI as _, KernelStats, LoadAverage, process::Process};

use super::cgroup::{self, field, number};

/// The processors are used up if they were idle for less than this share of the time, in percent.
const LEAST_IDLE: u64 = 5;

/// A cgroup is held back if it has been throttled in at least this share of its periods, in percent.
const MOST_THROTTLED: u64 = 50;

/// The kernel's counters at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Counters {
    /// The processors that this process may use, and their ticks.
    processors: usize,
    ticks: u64,
    idle: u64,
    /// Those that the host of a virtual machine has given to others.
    stolen: u64,
    load: f32,
    quotas: Vec<Quota>,
}

#[derive(Clone, Copy, Debug)]
struct Quota {
    processors: f64,
    periods: u64,
    throttled: u64,
}

impl Counters {
    pub(super) fn read() -> Self {
        let allowed = Process::myself().and_then(|it| it.status()).ok().and_then(|it| it.cpus_allowed_list);
        let is_allowed = |cpu| {
            allowed.as_ref().is_none_or(|all| all.iter().any(|(from, to)| (*from..=*to).contains(&cpu)))
        };
        let mut counters = Self {
            load: LoadAverage::current().map_or_default(|load| load.one),
            quotas: cgroup::folders("cpu").iter().filter_map(|folder| Quota::read(folder)).collect(),
            ..Self::default()
        };

        let times = KernelStats::current().map_or_default(|stats| stats.cpu_time);
        for (_, time) in (0..).zip(times).filter(|(cpu, _)| is_allowed(*cpu)) {
            let idle = time.idle + time.iowait.unwrap_or_default();
            let stolen = time.steal.unwrap_or_default();
            let interrupts = time.irq.unwrap_or_default() + time.softirq.unwrap_or_default();

            counters.processors += 1;
            counters.ticks += time.user + time.nice + time.system + interrupts + idle + stolen;
            counters.idle += idle;
            counters.stolen += stolen;
        }
        counters
    }

    /// The figures, if processes have had to wait since `before`.
    pub(super) fn shortage_since(&self, before: &Self) -> Option<String> {
        for (now, before) in self.quotas.iter().zip(&before.quotas) {
            let periods = now.periods.saturating_sub(before.periods);
            let throttled = percent(now.throttled.saturating_sub(before.throttled), periods);
            if let Some(throttled) = throttled.filter(|it| *it >= MOST_THROTTLED) {
                let quota = now.processors;
                return Some(format!(
                    "its cgroup may use {quota:.2} processors, and was throttled in {throttled} % of the periods"
                ));
            }
        }

        let ticks = self.ticks.saturating_sub(before.ticks);
        let idle = percent(self.idle.saturating_sub(before.idle), ticks)?;
        let stolen = match percent(self.stolen.saturating_sub(before.stolen), ticks)? {
            0..10 => String::new(),
            share => format!("; other virtual machines took {share} % of the time"),
        };
        let processors = if self.processors == 1 {
            "processor was".to_owned()
        } else {
            format!("{} processors were", self.processors)
        };
        (idle < LEAST_IDLE)
            .then(|| format!("its {processors} {} % busy, at a load of {:.2}{stolen}", 100 - idle, self.load))
    }
}

impl Quota {
    /// `None` if the cgroup has none.
    fn read(folder: &Path) -> Option<Self> {
        let (quota, period) = match fs::read_to_string(folder.join("cpu.max")) {
            Ok(max) => {
                let (quota, period) = max.trim().split_once(' ')?;
                (quota.parse().ok()?, period.parse().ok()?)
            }
            Err(_) => (number(folder, "cpu.cfs_quota_us")?, number(folder, "cpu.cfs_period_us")?),
        };
        let stat = fs::read_to_string(folder.join("cpu.stat")).ok()?;
        Some(Self {
            processors: quota as f64 / period as f64,
            periods: field(&stat, "nr_periods")?,
            throttled: field(&stat, "nr_throttled")?,
        })
    }
}

fn percent(part: u64, whole: u64) -> Option<u64> {
    (part * 100).checked_div(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_processors_or_a_quota_that_are_used_up_are_a_shortage() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("cpu.max"), "40000 100000\n").unwrap();
        let at = |ticks, idle, throttled| {
            fs::write(
                folder.path().join("cpu.stat"),
                format!("nr_periods {ticks}\nnr_throttled {throttled}\n"),
            )
            .unwrap();
            let quotas = vec![Quota::read(folder.path()).unwrap()];
            Counters { processors: 2, ticks, idle, stolen: 0, load: 9.5, quotas }
        };
        let shortage = |idle, throttled| at(200, idle, throttled).shortage_since(&at(0, 0, 0));

        assert_eq!(shortage(30, 20), None);
        assert_eq!(shortage(2, 0).unwrap(), "its 2 processors were 99 % busy, at a load of 9.50");
        assert_eq!(
            shortage(150, 180).unwrap(),
            "its cgroup may use 0.40 processors, and was throttled in 90 % of the periods"
        );
        assert!(Counters::read().processors > 0);
    }
}
