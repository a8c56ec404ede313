//! Holds the figures of a sample of days against those that are recorded in a file.

use std::{collections::BTreeMap, fs, path::Path};

use crate::{
    Result,
    summary::{Better, Figure, Summary},
};

/// A figure may be worse by less than one request, or one point of a percentage. The last bit of a logarithm differs between machines.
const TOLERANCE: f64 = 0.99;

fn figures(summaries: &[Summary]) -> BTreeMap<String, &Figure> {
    let mut all = BTreeMap::new();
    for Summary { way, small, larger, .. } in summaries {
        for (size, figures) in [("small", small), ("larger", larger)] {
            for figure in figures.iter().filter(|it| it.better != Better::Neither && !it.value.is_nan()) {
                all.insert(format!("{way:?}, {size}, {}", figure.name), figure);
            }
        }
    }
    all
}

pub(crate) fn write(file: &Path, summaries: &[Summary]) -> Result<()> {
    let rounded = figures(summaries).into_iter().map(|(name, it)| (name, (it.value * 10.0).round() / 10.0));
    Ok(fs::write(file, serde_json::to_string_pretty(&BTreeMap::from_iter(rounded))? + "\n")?)
}

/// Returns a line for each recorded figure that is worse now, or missing.
pub(crate) fn regressions(file: &Path, summaries: &[Summary]) -> Result<Vec<String>> {
    let read = || Result::<BTreeMap<String, f64>>::Ok(serde_json::from_slice(&fs::read(file)?)?);
    let recorded = read().map_err(|error| format!("{}: {error}; write it with --record", file.display()))?;
    let current = figures(summaries);
    let judge = |(name, before): (String, f64)| match current.get(&name) {
        Some(now) if now.worse_than(before) <= TOLERANCE => None,
        Some(now) => Some(format!("worse: {name}: {:.1}, and {before} is recorded", now.value)),
        None => Some(format!("not measured: {name}")),
    };
    Ok(recorded.into_iter().filter_map(judge).collect())
}
