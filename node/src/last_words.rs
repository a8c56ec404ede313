//! Finds out from the stderr of a program why it has not started.

use wardkeep_proto::text::clean;

/// The error that `main` has returned, or its panic, or else the last line.
#[doc(hidden)]
pub fn last_words(log: &str) -> Option<String> {
    let lines = Vec::from_iter(log.lines().map(str::trim).filter(|line| !line.is_empty()));
    let begins_reason =
        |line: &&str| line.to_lowercase().starts_with("error: ") || line.contains(" panicked at ");
    let first = lines.iter().rposition(begins_reason).or(lines.len().checked_sub(1))?;
    let is_reason =
        |line: &&&str| !line.to_lowercase().starts_with("stack backtrace") && !line.starts_with("note: ");
    let reason = Vec::from_iter(lines[first..].iter().take_while(is_reason).take(5).copied());
    Some(clean(&reason.join(" ")).into_owned()).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_words_are_the_reason_without_its_backtrace() {
        for (log, words) in [
            ("INFO bye\nError: no URL\n\nStack backtrace:\n   0: main\n", "Error: no URL"),
            ("Error: no ledger\n\nCaused by:\n    not found\n", "Error: no ledger Caused by: not found"),
            (
                "thread 'main' panicked at src/main.rs:3:5:\nno URL\nnote: run with `RUST_BACKTRACE=1`\n",
                "thread 'main' panicked at src/main.rs:3:5: no URL",
            ),
            ("INFO bye\nshop: libssl.so.4: not found\n", "shop: libssl.so.4: not found"),
        ] {
            assert_eq!(last_words(log).unwrap(), words);
        }
        assert_eq!(last_words("\n"), None);
    }
}
