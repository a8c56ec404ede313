//! Wards that fail without ever reaching their restart limit.

use std::time::Duration;

use chrono::{DateTime, Utc};
use wardkeep_proto::{
    date,
    requests::time,
    v1::{Ward, WardState},
};
use wardkeep_server::wire::CRASHES_OF_A_LOOP;

use crate::{
    format::{id_prefix, quoted, short_duration, some},
    names::{path, short_name},
};

/// A ward that mostly runs for longer does its work between its crashes. Kubernetes forgets a crash after this time, too.
const LONGEST_RUN: Duration = Duration::from_mins(10);

/// A loop is over when the ward has run so many times as long as it usually did.
const OVER_AFTER_RUNS: u32 = 3;

/// Describes a ward that runs, but is likely to crash again soon.
pub(crate) fn crash_loop(ward: &Ward, now: DateTime<Utc>) -> Option<String> {
    let crashes = ward.crashes.as_ref().filter(|it| it.ran_for.len() >= CRASHES_OF_A_LOOP)?;
    let mut runs = Vec::from_iter(crashes.ran_for.iter().map(|it| time(Some(*it))));
    runs.sort_unstable();
    let usual = runs[runs.len() / 2];

    let has_run = date(ward.started_at).and_then(|at| (now - at).to_std().ok()).unwrap_or_default();
    if ward.state() == WardState::Stopped || usual > LONGEST_RUN || has_run > usual * OVER_AFTER_RUNS {
        return None;
    }
    Some(format!(
        "{} has failed {} times in a row, each about {} after its start: {}{}",
        path(ward),
        crashes.in_a_row,
        short_duration(u64::try_from(usual.as_millis()).ok()),
        crashes.why,
        last_error(ward)
    ))
}

/// Describes a ward that has failed and that nothing restarts, unless an operator has stopped it since.
pub(crate) fn final_failure(ward: &Ward, all: &[Ward]) -> Option<String> {
    if ward.state() != WardState::Stopped || ward.held {
        return None;
    }
    let why = &ward.crashes.as_ref()?.why;
    let path = path(ward);
    // Such a ward cannot start until this one has succeeded.
    let starts_after_it = |other: &Ward| {
        let mut after = other.spec.iter().flat_map(|spec| &spec.after);
        after.any(|it| *it == path || it == short_name(ward) && other.node == ward.node)
    };
    let or_accept = if all.iter().any(starts_after_it) { "" } else { ", or accept that with `ward stop`" };
    Some(format!(
        "{path} has failed, and is not restarted: {why}{}; run it again with `wardkeep ward start {}`{or_accept}",
        last_error(ward),
        quoted(&path)
    ))
}

pub(crate) fn last_error(ward: &Ward) -> String {
    some(&ward.last_error_id).map_or_default(|id| format!(" [error {}]", id_prefix(id)))
}

#[cfg(test)]
mod tests {
    use wardkeep_proto::{
        duration, timestamp,
        v1::{Crashes, WardSpec},
    };

    use super::*;

    fn crashed_after(seconds: &[u64], state: WardState) -> Ward {
        let ran_for = seconds.iter().map(|it| duration(Duration::from_secs(*it))).collect();
        Ward {
            crashes: Some(Box::new(Crashes { in_a_row: 3, ran_for, why: "ImportError".to_owned() })),
            started_at: Some(timestamp(DateTime::UNIX_EPOCH)),
            state: state.into(),
            ..Ward::default()
        }
    }

    fn is_loop(runs: &[u64], running_for: u64) -> bool {
        let now = DateTime::UNIX_EPOCH + Duration::from_secs(running_for);
        crash_loop(&crashed_after(runs, WardState::Running), now).is_some()
    }

    #[test]
    fn three_crashes_in_a_row_are_a_loop_until_a_run_is_much_longer() {
        assert!(is_loop(&[7, 7, 7], 8) && is_loop(&[86_400, 90, 100], 120));
        assert!(!is_loop(&[7, 7, 7], 22) && !is_loop(&[7, 7], 1));
    }

    #[test]
    fn rare_crashes_are_no_loop_and_neither_is_one_long_after_a_loop() {
        assert!(!is_loop(&[3_600, 3_600, 3_600], 1) && !is_loop(&[1, 1, 300], 5));
    }

    #[test]
    fn a_failure_without_a_restart_counts_until_an_operator_stops_the_ward() {
        let ward = crashed_after(&[1], WardState::Stopped);
        assert!(final_failure(&ward, &[]).unwrap().contains("ImportError"));
        let spec = WardSpec { after: vec![path(&ward)], ..WardSpec::default() };
        let later = Ward { spec: Some(spec), ..Ward::default() };
        assert!(!final_failure(&ward, &[later]).unwrap().contains("ward stop"));
        assert_eq!(final_failure(&Ward { held: true, ..ward.clone() }, &[]), None);
        assert_eq!(final_failure(&Ward { crashes: None, ..ward }, &[]), None);
    }
}
