//! The causes of any error.

use std::error::Error as StdError;

/// An error and its causes. They are limited, because they can form a circle.
fn all<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| error.source()).take(32)
}

/// The innermost cause: "Connection refused (os error 111)", not "transport error".
pub fn root_cause(error: &(dyn StdError + 'static)) -> String {
    all(error).last().unwrap_or(error).to_string()
}

/// An error and its causes on one line. A cause that the line contains already is left out.
pub fn chain(error: &(dyn StdError + 'static)) -> String {
    let mut line = error.to_string();
    for cause in all(error).skip(1) {
        let text = cause.to_string();
        if !line.contains(&text) {
            line.push_str(": ");
            line.push_str(&text);
        }
    }
    line
}

/// Finds the first error of this type among an error and its causes.
pub fn find<'a, E: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a E> {
    all(error).find_map(|e| e.downcast_ref())
}
