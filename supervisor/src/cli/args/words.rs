//! Aliases: turns what people type out of habit (`logs x`, `restart node x`, `ps`) into the command they
//! mean. Pure.

use std::ffi::OsString;

/// Global options whose value is the next word.
const WITH_VALUE: [&str; 6] = ["--tls-dir", "-o", "--output", "--supervisor", "--timeout", "--log-format"];

/// Nouns, and their plurals.
const NOUNS: [(&str, &str); 4] =
    [("node", "nodes"), ("ward", "wards"), ("group", "groups"), ("error", "errors")];

/// Verbs that people type before the noun, and our name for each.
const VERBS: [(&str, &str); 12] = [
    ("ls", "ls"),
    ("list", "ls"),
    ("get", "ls"),
    ("show", "show"),
    ("describe", "show"),
    ("start", "start"),
    ("stop", "stop"),
    ("restart", "restart"),
    ("logs", "logs"),
    ("drain", "drain"),
    ("undrain", "undrain"),
    ("forget", "forget"),
];

/// Verbs that need no noun, and names that other tools use for our commands.
const SHORT: [(&str, &[&str]); 11] = [
    ("logs", &["ward", "logs"]),
    ("log", &["ward", "logs"]),
    ("tail", &["ward", "logs"]),
    ("ls", &["ward", "ls"]),
    ("list", &["ward", "ls"]),
    ("ps", &["ward", "ls"]),
    ("drain", &["node", "drain"]),
    ("undrain", &["node", "undrain"]),
    ("forget", &["node", "forget"]),
    ("apply", &["config", "apply"]),
    ("describe", &["show"]),
];

/// Replaces an alias by the command it means. Everything else stays as it was typed.
pub fn understood(mut words: Vec<OsString>) -> Vec<OsString> {
    let Some(at) = command(&words) else { return words };
    let word = |i: usize| words.get(i).and_then(|word| word.to_str()).unwrap_or_default();
    let noun = |word: &str| NOUNS.iter().find(|(one, all)| [*one, *all].contains(&word)).map(|(one, _)| *one);
    let verb = VERBS.iter().find(|(typed, _)| *typed == word(at)).map(|(_, verb)| *verb);
    let names_follow = |i: usize| !word(i).is_empty() && !word(i).starts_with('-');
    let (typed, meant): (usize, Vec<&str>) = match (verb, noun(word(at + 1)), noun(word(at))) {
        // `get node x` shows one, `get nodes` lists all.
        (Some("ls"), Some(noun), _) if names_follow(at + 2) => (2, vec![noun, "show"]),
        (Some(verb), Some(noun), _) => (2, vec![noun, verb]),
        (None, _, Some(noun)) if word(at) != noun && !names_follow(at + 1) => (1, vec![noun, "ls"]),
        (None, _, Some(noun)) => (1, vec![noun]),
        // Like `systemctl status x`.
        _ if word(at) == "status" && names_follow(at + 1) => (1, vec!["explain"]),
        _ => match SHORT.iter().find(|(short, _)| *short == word(at)) {
            Some((_, meant)) => (1, meant.to_vec()),
            None => return words,
        },
    };
    let meant: Vec<OsString> = meant.into_iter().map(OsString::from).collect();
    words.splice(at..at + typed, meant);
    words
}

/// Index of the command: the first word after the program's name and its options.
fn command(words: &[OsString]) -> Option<usize> {
    let mut at = 1;
    loop {
        let word = words.get(at)?.to_str()?;
        if !word.starts_with('-') {
            return Some(at);
        }
        at += if WITH_VALUE.contains(&word) { 2 } else { 1 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_become_the_commands_they_mean() {
        for (typed, meant) in [
            ("logs x -f", "ward logs x -f"),
            ("-o json ps", "-o json ward ls"),
            ("nodes", "node ls"),
            ("nodes --sort age", "node ls --sort age"),
            ("wards show x", "ward show x"),
            ("get nodes", "node ls"),
            ("get ward x", "ward show x"),
            ("restart node x -y", "node restart x -y"),
            ("describe x", "show x"),
            ("drain x", "node drain x"),
            ("status x", "explain x"),
            // These are no aliases.
            ("restart x", "restart x"),
            ("node ls", "node ls"),
            ("node", "node"),
            ("status --all", "status --all"),
            ("--supervisor nodes status", "--supervisor nodes status"),
            ("nonsense", "nonsense"),
            ("", ""),
        ] {
            let words = |line: &str| -> Vec<OsString> {
                ["wardkeep"].into_iter().chain(line.split_whitespace()).map(OsString::from).collect()
            };
            assert_eq!(understood(words(typed)), words(meant), "{typed}");
        }
    }
}
