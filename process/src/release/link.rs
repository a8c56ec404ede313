//! Where a path with symbolic links led at one moment.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// Most links in one path, as in Linux.
const MAX_LINKS: usize = 40;

/// Symbolic links, and where they led. The folders of the links, and the targets, have no links themselves.
pub type LinkTargets = BTreeMap<PathBuf, PathBuf>;

/// A path that has links. It is stored, so its tags must not change.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Link {
    /// As it was written.
    #[prost(string, tag = "1")]
    pub(super) text: String,
    /// See [`steps`].
    #[prost(string, repeated, tag = "2")]
    pub(super) steps: Vec<String>,
    /// It is part of the command, and something was there. The release is lost without that.
    #[prost(bool, tag = "3")]
    pub(super) is_needed: bool,
}

/// An absolute path, and then the same with one link after the other followed, from the left.
fn steps(path: &Path) -> Vec<String> {
    steps_through(path, &LinkTargets::new())
}

fn first_link(path: &Path) -> Option<&Path> {
    path.ancestors().filter(|it| it.is_symlink()).last()
}

/// A link as a key of [`LinkTargets`].
fn real_path(link: &Path) -> Option<PathBuf> {
    Some(link.parent()?.canonicalize().ok()?.join(link.file_name()?))
}

/// Like [`steps`], as if these links had not moved.
fn steps_through(path: &Path, targets: &LinkTargets) -> Vec<String> {
    let follow = |path: &PathBuf| {
        let link = first_link(path)?;
        let mut target = link.parent()?.join(link.read_link().ok()?);
        if !targets.is_empty()
            && let Some(earlier) = targets.get(&real_path(link)?)
            && target.canonicalize().ok().as_ref() != Some(earlier)
        {
            target.clone_from(earlier);
        }
        Some(target.components().chain(path.strip_prefix(link).ok()?.components()).collect())
    };
    let all = std::iter::successors(Some(path.components().collect()), follow).take(MAX_LINKS);
    all.map(|path| path.to_string_lossy().into_owned()).collect()
}

impl Link {
    pub(super) fn of(text: &str, path: &Path) -> Option<Self> {
        let steps = steps(path);
        // Links in /proc lead elsewhere for each process.
        let counts = steps.len() > 1 && !steps.iter().any(|step| step.starts_with("/proc/"));
        counts.then(|| Self { text: text.to_owned(), steps, is_needed: path.exists() })
    }

    /// The same path, as if these links had not moved.
    pub(super) fn follow(&mut self, targets: &LinkTargets) {
        if let Some(path) = self.steps.first() {
            self.steps = steps_through(path.as_ref(), targets);
        }
    }

    /// Each of its links, and where that led.
    pub(super) fn targets(&self) -> impl Iterator<Item = (PathBuf, PathBuf)> {
        self.steps.windows(2).filter_map(|pair| {
            let before = Path::new(&pair[0]);
            let link = first_link(before)?;
            let depth = before.strip_prefix(link).ok()?.components().count();
            let target = Path::new(&pair[1]).ancestors().nth(depth)?;
            Some((real_path(link)?, target.canonicalize().unwrap_or_else(|_| target.to_owned())))
        })
    }

    /// The first of its steps that still leads where it did. `None` if nothing is left there.
    pub(super) fn way(&self) -> Option<usize> {
        for (i, step) in self.steps.iter().enumerate() {
            match steps(step.as_ref()) {
                now if now == self.steps[i..] => return Path::new(step).exists().then_some(i),
                // A link inside the release has gone with it.
                now if now.len() == 1 && i > 0 => return None,
                _ => {}
            }
        }
        None
    }

    /// Another way to where it led. `None` if it still leads there, or if nothing is left there.
    pub(super) fn moved(&self) -> Option<String> {
        let end = if self.text.ends_with('/') { "/" } else { "" };
        self.way().filter(|&i| i > 0).map(|i| format!("{}{end}", self.steps[i]))
    }

    /// The way to it through no link to a folder. A link to the file itself stays: Python finds its environment by it.
    pub(super) fn through_real_folders(&self) -> Option<&Path> {
        let has_real_folder = |step: &&Path| step.parent().and_then(first_link).is_none();
        self.steps.iter().map(Path::new).find(has_real_folder).filter(|step| step.exists())
    }

    /// Whether the release needs it, and nothing is left where it led.
    pub(super) fn is_gone(&self) -> bool {
        self.is_needed && self.way().is_none()
    }

    /// Each of its links with the name of its target, such as `current -> 2`. That is the same on other machines.
    pub(super) fn hops(&self) -> impl Iterator<Item = String> {
        self.steps.windows(2).filter_map(|pair| {
            let mut from_the_end = pair[0].rsplit('/').zip(pair[1].rsplit('/'));
            let (link, target) = from_the_end.find(|(link, target)| link != target)?;
            Some(format!("{link} -> {target}"))
        })
    }
}
