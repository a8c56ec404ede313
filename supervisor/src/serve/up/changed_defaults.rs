//! Tells a project that has run with earlier defaults what changes for it.

use std::fs;

use wardkeep_config::{changed_defaults, up::Settings};
use wardkeep_console::project::{CHANGED_DEFAULTS, Project, started::Started};

use super::print::say;

/// Call it before the start is noted.
pub(super) fn tell_once(project: &Project, settings: &Settings) {
    let told = project.path(CHANGED_DEFAULTS);
    if told.exists() {
        return;
    }
    let has_run_before = Started::read(&project.path("")).is_some() || project.path("data").exists();
    let changes = if has_run_before { changed_defaults::of(settings) } else { Vec::new() };
    let lines = Vec::from_iter(changes.iter().map(|change| format!("changed default: {change}")));
    lines.iter().for_each(|line| say(line));
    // If the disk is full, the next start tells them again.
    _ = fs::write(told, lines.join("\n"));
}
