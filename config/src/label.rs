//! Reads the text of a Compose label into a key. An error is the rest of a sentence that begins with the label's name.
//!
//! The lists of a label and of the file are joined. Otherwise the label counts.

use std::{num::NonZeroU16, time::Duration};

use crate::{program::ProbeEntry, values::parse_workers};

pub fn truth(text: &str) -> Result<bool, String> {
    text.to_ascii_lowercase().parse().map_err(|_| format!("is {text:.40?}; write \"true\" or \"false\""))
}

/// It can only turn the key on.
pub(crate) fn switch(key: &mut bool, text: &str) -> Result<(), String> {
    *key |= truth(text)?;
    Ok(())
}

pub(crate) fn boolean(key: &mut Option<bool>, text: &str) -> Result<(), String> {
    *key = Some(truth(text)?);
    Ok(())
}

pub(crate) fn name(key: &mut Option<String>, text: &str) -> Result<(), String> {
    *key = Some(text.to_owned());
    Ok(())
}

pub(crate) fn list(key: &mut Vec<String>, text: &str) -> Result<(), String> {
    let items =
        Vec::from_iter(text.split([',', ' ', '\n']).filter(|item| !item.is_empty()).map(str::to_owned));
    key.retain(|item| !items.contains(item));
    key.extend(items);
    Ok(())
}

pub(crate) fn duration(key: &mut Option<Duration>, text: &str) -> Result<(), String> {
    *key = Some(humantime::parse_duration(text).map_err(|_| "is no duration; write one such as \"30s\"")?);
    Ok(())
}

pub(crate) fn workers(key: &mut Option<NonZeroU16>, text: &str) -> Result<(), String> {
    *key = Some(parse_workers(text).map_err(|remedy| format!("is {text:.40?}; {remedy}"))?);
    Ok(())
}

pub(crate) fn probe(key: &mut Option<ProbeEntry>, path: &str) -> Result<(), String> {
    *key = Some(ProbeEntry::of_path(path));
    Ok(())
}

/// Splits a command as Compose does.
pub(crate) fn command(key: &mut Option<Vec<String>>, text: &str) -> Result<(), String> {
    let words = shlex::split(text).ok_or("has a quote that is not closed")?;
    if words.iter().any(|word| ["&&", "||", "|", ";", ">", "<"].contains(&word.as_str())) {
        return Err("runs without a shell; for one, write sh -c '...'".to_owned());
    }
    *key = Some(words);
    Ok(())
}
