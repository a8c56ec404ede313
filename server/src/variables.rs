//! Replaces variables in a text, with the syntax of docker-compose: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:?message}` and
//! `${NAME:+other}`. Without the colon, a variable that is empty counts as set. `$$` is one `$`.

use std::cell::RefCell;

use wardkeep_proto::text::clean;

/// Most defaults inside of each other.
const MAX_DEPTH: usize = 16;

/// Most bytes of a result. Linux passes no longer text to a program.
pub const MAX_BYTES: usize = 128 << 10;

/// What a variable without a value and without a default becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unset {
    /// An empty text.
    Empty,
    /// An error.
    Refused,
}

/// Replaces the variables in `text`.
///
/// # Errors
/// Fails with one line that says what to do. It has no value of a variable.
pub fn substitute(
    text: &str,
    value_of: &dyn Fn(&str) -> Option<String>,
    unset: Unset,
) -> Result<String, String> {
    Variables { value_of, unset, first_unset: RefCell::default() }.substitute(text, 0)
}

/// Like [`substitute`] with [`Unset::Empty`]. Also returns the first variable that had neither a value nor a default.
///
/// # Errors
/// As [`substitute`].
pub fn substitute_noting_unset(
    text: &str,
    value_of: &dyn Fn(&str) -> Option<String>,
) -> Result<(String, Option<String>), String> {
    let variables = Variables { value_of, unset: Unset::Empty, first_unset: RefCell::default() };
    let result = variables.substitute(text, 0)?;
    Ok((result, variables.first_unset.into_inner()))
}

struct Variables<'a> {
    value_of: &'a dyn Fn(&str) -> Option<String>,
    unset: Unset,
    first_unset: RefCell<Option<String>>,
}

/// The name with which a text begins, and the rest.
fn split_name(text: &str) -> (&str, &str) {
    let is_part =
        |(at, c): &(usize, char)| c.is_ascii_alphabetic() || *c == '_' || *at > 0 && c.is_ascii_digit();
    text.split_at(text.char_indices().take_while(is_part).count())
}

/// What is before and after the `}` that closes a `${`.
fn split_braces(text: &str) -> Option<(&str, &str)> {
    let mut depth = 1;
    let end = text.bytes().position(|byte| {
        depth += i32::from(byte == b'{') - i32::from(byte == b'}');
        depth == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}

impl Variables<'_> {
    fn substitute(&self, mut text: &str, depth: usize) -> Result<String, String> {
        let mut result = String::new();
        while let Some((before, after)) = text.split_once('$').filter(|_| result.len() <= MAX_BYTES) {
            let (value, rest) = match (after.strip_prefix('{'), split_name(after)) {
                (Some(open), _) => {
                    let (inside, rest) =
                        split_braces(open).ok_or("a `${` has no `}`; write `$$` for a dollar sign")?;
                    (self.expression(inside, depth)?, rest)
                }
                (None, ("", _)) => ("$".to_owned(), after.strip_prefix('$').unwrap_or(after)),
                (None, (name, rest)) => (self.expression(name, depth)?, rest),
            };
            result.extend([before, &value]);
            text = rest;
        }
        if result.len() + text.len() > MAX_BYTES {
            return Err(format!("the value has more than {} KiB; pass it in a file", MAX_BYTES >> 10));
        }
        Ok(result + text)
    }

    fn expression(&self, inside: &str, depth: usize) -> Result<String, String> {
        let wrong =
            || "a `${` must be like ${NAME} or ${NAME:-default}; write `$$` for a dollar sign".to_owned();
        let (name, rest) = split_name(inside);
        if name.is_empty() || depth > MAX_DEPTH {
            return Err(wrong());
        }
        let without_colon = rest.strip_prefix(':').filter(|rest| !rest.is_empty());
        let value = (self.value_of)(name).filter(|value| without_colon.is_none() || !value.is_empty());
        let mut rest = without_colon.unwrap_or(rest).chars();
        match (rest.next(), value) {
            (None | Some('-' | '?'), Some(value)) => Ok(value),
            (Some('-'), None) | (Some('+'), Some(_)) => self.substitute(rest.as_str(), depth + 1),
            (None, None) if self.unset == Unset::Refused => Err(format!(
                "the variable {name} is not set; set it, or write ${{{name}:-default}}, or `$$` for a dollar sign"
            )),
            (None, None) => {
                self.first_unset.borrow_mut().get_or_insert_with(|| name.to_owned());
                Ok(String::new())
            }
            (Some('+'), None) => Ok(String::new()),
            (Some('?'), None) if rest.as_str().is_empty() => {
                Err(format!("the variable {name} has no value; set it"))
            }
            (Some('?'), None) => Err(format!("the variable {name} has no value: {}", clean(rest.as_str()))),
            (Some(_), _) => Err(wrong()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(text: &str, unset: Unset) -> Result<String, String> {
        let known = [("A", "a"), ("EMPTY", ""), ("DOLLAR", "$A")];
        substitute(text, &|name| Some(known.iter().find(|it| it.0 == name)?.1.to_owned()), unset)
    }

    #[test]
    fn variables_have_the_syntax_of_compose() {
        for (text, result) in [
            ("$A ${A}b $Ab.", "a ab ."),
            ("$$A $ 5$ $1 ü$ü", "$A $ 5$ $1 ü$ü"),
            ("${NO:-x} ${EMPTY:-x} ${EMPTY-x} ${A:-x}", "x x  a"),
            ("${NO:+x}${EMPTY:+x}|${EMPTY+x} ${A:+x}", "|x x"),
            ("${NO:-${NO:-$A}} ${NO:-{\"k\":1}}", "a {\"k\":1}"),
            ("${A:?why}${EMPTY?why} $DOLLAR", "a $A"),
        ] {
            assert_eq!(replaced(text, Unset::Empty).as_deref(), Ok(result), "{text}");
        }
    }

    #[test]
    fn what_cannot_be_replaced_is_refused_with_a_remedy() {
        let deep = "${NO:-".repeat(99) + &"}".repeat(99);
        for (text, says) in [
            ("$NO", "the variable NO is not set; set it"),
            ("${EMPTY:?ask Ada}", "the variable EMPTY has no value: ask Ada"),
            ("${A", "a `${` has no `}`"),
            ("${}", "a `${` must be like"),
            ("${A:}", "a `${` must be like"),
            ("${A/x/y}", "a `${` must be like"),
            (&deep, "a `${` must be like"),
            (&"$A".repeat(MAX_BYTES + 1), "the value has more than 128 KiB"),
        ] {
            assert!(replaced(text, Unset::Refused).unwrap_err().starts_with(says), "{text:.20}");
        }
    }
}
