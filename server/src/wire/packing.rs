//! Packs the heartbeats of all wards of a node into one small report, and unpacks them.

use std::{ops::Range, time::Duration};

use wardkeep_proto::v1;
use wardkeep_steward as steward;

/// Converts heartbeats into a report. The caller fills in the other fields.
pub fn report(beats: &steward::Beats) -> v1::Report {
    let millis = |age: Duration| u32::try_from(age.as_millis()).unwrap_or(u32::MAX).saturating_add(1);
    let worked = &beats.worked;
    v1::Report {
        pulsed: runs(&beats.pulsed),
        worked: steps(worked.iter().map(|beat| beat.slot)),
        work_begun: worked.iter().map(|beat| beat.begun).collect(),
        work_ended: worked.iter().map(|beat| beat.ended).collect(),
        oldest_work_ms: worked.iter().map(|beat| beat.oldest.map_or(0, millis)).collect(),
        ..Default::default()
    }
}

/// Encodes slots as runs: how many slots to skip, how many follow, and so on.
fn runs(slots: &steward::Slots) -> Vec<u32> {
    let mut next = 0;
    let run = |run: &Range<u32>| {
        let gap = run.start.wrapping_sub(std::mem::replace(&mut next, run.end));
        [gap, run.end - run.start]
    };
    slots.runs().iter().flat_map(run).collect()
}

/// Encodes ascending slots as differences.
fn steps(slots: impl Iterator<Item = u32>) -> Vec<u32> {
    let mut before = 0;
    slots.map(|slot| slot.wrapping_sub(std::mem::replace(&mut before, slot))).collect()
}

/// Reads the heartbeats of a report from a node with this many wards.
///
/// # Errors
/// Returns one line that says what is wrong, if the lists differ in length, or if a slot is out of range or
/// listed twice. Only a hostile or broken peer sends such a report.
pub fn beats(report: v1::Report, wards: usize) -> Result<steward::Beats, String> {
    let n = report.worked.len();
    let columns = [&report.work_begun, &report.work_ended, &report.oldest_work_ms];
    if columns.iter().any(|column| column.len() != n) {
        return Err(format!("a report whose columns do not have the same length (slots: {n})"));
    }
    let worked = slots(report.worked, wards)?;
    let worked = worked.into_iter().enumerate().map(|(i, slot)| steward::WorkBeat {
        slot,
        begun: report.work_begun[i],
        ended: report.work_ended[i],
        oldest: report.oldest_work_ms[i].checked_sub(1).map(|ms| Duration::from_millis(ms.into())),
    });
    Ok(steward::Beats { worked: worked.collect(), pulsed: slots_of(&report.pulsed, wards)? })
}

/// Decodes slots from runs.
fn slots_of(runs: &[u32], wards: usize) -> Result<steward::Slots, String> {
    let (pairs, half) = runs.as_chunks::<2>();
    let mut slots = steward::Slots::default();
    if !half.is_empty() || pairs.iter().any(|[_, many]| *many == 0) {
        return Err("a report with a run of no slots".to_owned());
    }
    let mut next = 0_u32;
    for [gap, many] in pairs {
        let first = next.saturating_add(*gap);
        next = first.saturating_add(*many);
        if next as usize > wards {
            return Err(format!("a report about slot {}, which no ward has", next - 1));
        }
        slots.push_run(first..next);
    }
    Ok(slots)
}

/// Decodes slots from differences, in place.
fn slots(mut steps: Vec<u32>, wards: usize) -> Result<Vec<u32>, String> {
    let (mut slot, mut twice) = (0u64, false);
    for (i, step) in steps.iter_mut().enumerate() {
        twice |= i > 0 && *step == 0;
        slot += u64::from(*step);
        *step = u32::try_from(slot).unwrap_or(u32::MAX);
    }
    match (usize::try_from(slot), twice) {
        (_, true) => Err("a report that names a slot twice".to_owned()),
        (Ok(slot), false) if slot < wards || steps.is_empty() => Ok(steps),
        _ => Err(format!("a report about slot {slot}, which no ward has")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beats_of(pulsed: &[u32], worked: &[u32]) -> steward::Beats {
        let oldest = |slot: u32| slot.is_multiple_of(2).then(|| Duration::from_millis(slot.into()));
        let work = |slot: &u32| steward::WorkBeat { slot: *slot, begun: 3, ended: 2, oldest: oldest(*slot) };
        steward::Beats { pulsed: pulsed.iter().copied().collect(), worked: worked.iter().map(work).collect() }
    }

    #[test]
    fn a_report_is_decoded_as_it_was_encoded() {
        for (pulsed, worked) in [(&[][..], &[][..]), (&[0], &[0]), (&[0, 1, 2, 300, 70_000], &[5, 6, 1_000])]
        {
            let sent = beats_of(pulsed, worked);
            assert_eq!(beats(report(&sent), 70_001), Ok(sent));
        }
    }

    #[test]
    fn a_report_of_a_thousand_idle_wards_takes_a_few_bytes_and_one_per_ward_at_most() {
        let size = |pulsed: Vec<u32>| prost::Message::encoded_len(&report(&beats_of(&pulsed, &[])));
        assert!(size((0..1_000).collect()) <= 5);
        for every in 2..10 {
            assert!(size((0..1_000).step_by(every).collect()) <= 1_003);
        }
    }

    #[test]
    fn invalid_reports_are_refused_with_one_line() {
        let wrong = |spoil: fn(&mut v1::Report)| {
            let mut report = report(&beats_of(&[0, 1, 4], &[0, 1, 4]));
            spoil(&mut report);
            beats(report, 5).unwrap_err()
        };
        assert!(wrong(|report| report.pulsed[2] = 3).contains("slot 5, which no ward has"));
        assert!(wrong(|report| report.worked[2] = u32::MAX).contains("which no ward has"));
        assert!(wrong(|report| report.pulsed = vec![u32::MAX; 8]).contains("which no ward has"));
        assert!(wrong(|report| report.pulsed[1] = 0).contains("run of no slots"));
        assert!(wrong(|report| report.pulsed.truncate(1)).contains("run of no slots"));
        assert!(wrong(|report| report.pulsed.truncate(3)).contains("run of no slots"));
        assert!(wrong(|report| report.worked[1] = 0).contains("twice"));
        assert!(wrong(|report| report.work_ended.truncate(1)).contains("same length"));
        assert_eq!(beats(v1::Report::default(), 0), Ok(steward::Beats::default()));
    }
}
