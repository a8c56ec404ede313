//! Replaces `${NAME}` in the texts of a node's file, if the file has `interpolate = true`.

use serde::Deserialize as _;
use toml::{
    Spanned,
    de::{DeTable, DeValue, Deserializer},
};
use wardkeep_server::variables::{Unset, substitute};

use crate::{NodeFile, explain, line};

/// `config apply` shows these keys and puts them into the history. So it gets the names of their variables, not the values.
const MAY_BE_SECRET: [&str; 2] = ["command", "http"];

type ValueOf<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Parses a node's file. The error is the line number and what is wrong.
pub(super) fn node_file(text: &str, value_of: ValueOf<'_>) -> Result<NodeFile, String> {
    node_table(text, DeTable::parse(text).map_err(|error| explain(text, &error))?, value_of)
}

/// Like [`node_file`], for a `table` that has been parsed from `text`.
pub(super) fn node_table(
    text: &str,
    table: Spanned<DeTable<'_>>,
    value_of: ValueOf<'_>,
) -> Result<NodeFile, String> {
    let typed =
        |table| NodeFile::deserialize(Deserializer::from(table)).map_err(|error| explain(text, &error));
    if !matches!(table.get_ref().get("interpolate").map(Spanned::get_ref), Some(DeValue::Boolean(true))) {
        return typed(table);
    }
    let with_secrets_of = |secret_of: ValueOf<'_>| {
        let mut table = table.clone();
        let replaced = Variables { value_of, secret_of }.replace_all(table.get_mut());
        replaced.map_err(|(at, what)| format!("{}: {what}", line(text, at))).and_then(|()| typed(table))
    };
    let name_of = |name: &str| {
        value_of(name).map(|value| if value.is_empty() { value } else { format!("${{{name}}}") })
    };
    let file = with_secrets_of(value_of)?;
    Ok(NodeFile { shown: Some(Box::new(with_secrets_of(&name_of)?)), ..file })
}

struct Variables<'a> {
    value_of: ValueOf<'a>,
    /// For the keys in [`MAY_BE_SECRET`].
    secret_of: ValueOf<'a>,
}

/// A place in the file, and what is wrong there.
type Wrong = (usize, String);

impl Variables<'_> {
    fn replace_all(&self, table: &mut DeTable<'_>) -> Result<(), Wrong> {
        for (key, value) in table.iter_mut() {
            // A value with a space in it must not become several arguments.
            if key.get_ref() == "command" && value.get_ref().as_str().is_some_and(|text| text.contains('$')) {
                let why = "write a command with variables as a list, such as [\"app\", \"--port=${PORT}\"]";
                return Err((value.span().start, why.into()));
            }
            self.replace(key.get_ref(), value)?;
        }
        Ok(())
    }

    fn replace(&self, key: &str, value: &mut Spanned<DeValue<'_>>) -> Result<(), Wrong> {
        let at = value.span().start;
        match value.get_mut() {
            DeValue::String(text) => {
                let value_of = if MAY_BE_SECRET.contains(&key) { self.secret_of } else { self.value_of };
                let replaced = substitute(text, value_of, Unset::Refused);
                *text = replaced.map_err(|what| (at, format!("{}: {what}", key.escape_debug())))?.into();
                Ok(())
            }
            DeValue::Array(items) => items.iter_mut().try_for_each(|item| self.replace(key, item)),
            DeValue::Table(table) => self.replace_all(table),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(head: &str, keys: &str) -> Result<NodeFile, String> {
        let value_of = |name: &str| (name == "KEY").then(|| "se cr\"et".to_owned());
        node_file(&format!("{head}\n[[ward]]\nname = 'w'\n{keys}"), &value_of)
    }

    const ON: &str = "interpolate = true";

    #[test]
    fn variables_are_replaced_only_if_the_file_asks_for_it_and_are_not_shown() {
        let command = "command = ['app', '--key=${KEY}', '$$1']";
        assert_eq!(read("", command).unwrap().ward[0].command, ["app", "--key=${KEY}", "$$1"]);
        let file = read(ON, &format!("{command}\ngrace = '${{GRACE:-7s}}'")).unwrap();
        assert_eq!(file.ward[0].command, ["app", "--key=se cr\"et", "$1"]);
        assert_eq!(file.ward[0].grace.unwrap().as_secs(), 7);
        let shown = format!("{:?}", file.entries(&[]).unwrap());
        assert!(shown.contains("--key=${KEY}") && !shown.contains("se cr"), "{shown}");
    }

    #[test]
    fn an_error_has_its_line() {
        for (keys, says) in [
            ("command = ['app']\ndir = '${NO}'", "5: dir: the variable NO is not set"),
            ("command = 'app $KEY'", "4: write a command with variables as a list"),
            ("command = ['app']\ngrace = '${NO:-soon}'", "5: \"soon\" is not a duration"),
        ] {
            assert!(read(ON, keys).unwrap_err().starts_with(says), "{:?}", read(ON, keys));
        }
    }
}
