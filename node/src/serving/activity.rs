//! Whether an unhealthy container that is only watched does work, as a database does while it recovers.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use wardkeep_process::containers::{Container, Engine, Health, Usage, same_run};

use super::{
    checks::CHECK_INTERVAL,
    copies::{Activity, Endpoint},
};

/// The time between two measurements.
const WINDOW: Duration = Duration::from_secs(5);

/// One may be a pause in its work.
const QUIET_WINDOWS: u32 = 2;

/// A container that uses less in a window is idle.
const MIN_CPU: Duration = Duration::from_millis(100);
const MIN_DISK_BYTES: u64 = 256 << 10;

/// A `HEALTHCHECK` that takes longer than this, or than one such part of its interval, mostly waits. So it does in a busy container.
const MAX_CPU_OF_CHECK: Duration = Duration::from_millis(500);
const PARTS_OF_INTERVAL: u32 = 25;

/// After its work, a container has this time and two health checks to become healthy.
const TIME_TO_FINISH: Duration = Duration::from_secs(30);

/// Its health checks run inside of it, and do not count.
fn has_worked(container: &Container, before: Usage, after: Usage) -> bool {
    let checks =
        WINDOW.as_millis().div_ceil((container.check_interval + container.check_time).as_millis().max(1));
    let of_checks =
        container.check_time.min(MAX_CPU_OF_CHECK).min(container.check_interval / PARTS_OF_INTERVAL)
            * checks as u32;
    after.cpu.saturating_sub(before.cpu) >= of_checks + MIN_CPU
        || after.disk.saturating_sub(before.disk) >= MIN_DISK_BYTES
}

/// Keeps the activity of a copy up to date. If the engine does not measure it, it counts as idle.
pub(super) async fn watch(engine: &dyn Engine, container: &Container, endpoint: &Endpoint) -> ! {
    let service = engine.service();
    let unhealthy = || {
        same_run(&service.borrow(), container).filter(|it| matches!(it.health, Health::Failing(_))).cloned()
    };
    let measure = async |container: &Container| {
        let before = engine.usage(&container.id).await?;
        sleep(WINDOW).await;
        Some(has_worked(container, before, engine.usage(&container.id).await?))
    };
    let mut busy_until = Instant::now();
    let mut windows = 0;
    loop {
        if let Some(container) = unhealthy() {
            if measure(&container).await == Some(true) {
                busy_until = Instant::now() + TIME_TO_FINISH + 2 * container.check_interval;
            }
            windows += 1;
        } else {
            windows = 0;
        }
        endpoint.state().activity = if Instant::now() < busy_until {
            Activity::Busy
        } else if windows < QUIET_WINDOWS {
            Activity::Unknown
        } else {
            Activity::Idle
        };
        sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_checks_are_no_work() {
        let ms = Duration::from_millis;
        let usage = |cpu, disk| Usage { tasks: 1, cpu: ms(cpu), memory: 0, disk };
        for (check_time, cpu, disk, expected) in
            [(100, 300, 4_096, false), (20, 300, 0, true), (900, 400, 0, true), (20, 0, 1 << 20, true)]
        {
            let container =
                Container { check_interval: ms(2_000), check_time: ms(check_time), ..Container::default() };
            assert_eq!(has_worked(&container, usage(0, 0), usage(cpu, disk)), expected, "{check_time} {cpu}");
        }
    }
}
