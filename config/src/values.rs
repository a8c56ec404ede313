//! Values that people write in more than one way. What is clear is accepted; otherwise the error has the right form.

use std::{collections::BTreeMap, time::Duration};

use clap::ValueEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use toml::Value;

/// What a service speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// gRPC.
    Grpc,
    /// HTTP, with WebSockets.
    Http,
}

/// What only a shell would understand.
pub(crate) const SHELL: &[char] = &['|', '&', ';', '<', '>', '(', ')', '$', '`', '*', '?', '~', '#', '\n'];

/// A program and its arguments: a list, or one text that is split as a shell would split it.
pub(super) fn command<'de, D: Deserializer<'de>, T: From<Vec<String>>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let wrong = "a command is a list of texts, such as [\"python3\", \"app.py\", \"8080\"]";
    let words = match Value::deserialize(deserializer)? {
        Value::String(text) if text.contains(SHELL) => {
            let list = format!("[\"sh\", \"-c\", {text:?}]");
            return Err(D::Error::custom(format!("a command runs without a shell; for one, write {list}")));
        }
        Value::String(text) => shlex::split(&text),
        Value::Array(words) => words.into_iter().map(plain).collect(),
        _ => None,
    };
    words.map(T::from).ok_or_else(|| D::Error::custom(wrong))
}

/// A fraction is not clear: 1.10 would become 1.1.
fn plain(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        Value::Integer(_) | Value::Boolean(_) => Some(value.to_string()),
        _ => None,
    }
}

/// A text, or a whole number without quotes.
pub(super) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    plain(Value::deserialize(deserializer)?)
        .map(Some)
        .ok_or_else(|| D::Error::custom("this must be a text in quotes"))
}

/// A table of texts, such as `env`. Whole numbers, `true` and `false` need no quotes.
pub(super) fn texts<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let text = |(key, value)| match plain(value) {
        Some(text) => Ok((key, text)),
        None => Err(D::Error::custom(format!("the value of {key:?} must be a text in quotes"))),
    };
    BTreeMap::<String, Value>::deserialize(deserializer)?.into_iter().map(text).collect()
}

/// A list of texts, or a single one.
pub(super) fn list<'de, D: Deserializer<'de>, T: From<String>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    let wrong = || D::Error::custom("this must be a list of texts in quotes, or one such text");
    let items = match Value::deserialize(deserializer)? {
        Value::Array(items) => items,
        one => vec![one],
    };
    items.into_iter().map(|item| item.as_str().map(|text| text.to_owned().into()).ok_or_else(wrong)).collect()
}

/// Patterns of methods: a [`list`], whose texts may have several with commas between them, as in a flag.
pub(super) fn patterns<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let texts: Vec<String> = list(deserializer)?;
    Ok(texts.iter().flat_map(|text| text.split(',')).map(|pattern| pattern.trim().to_owned()).collect())
}

/// The same where an empty list differs from none.
pub(super) fn optional_patterns<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    patterns(deserializer).map(Some)
}

/// A number of bytes, or text with a unit.
pub(super) fn bytes<'de, D: Deserializer<'de>, T: From<u64>>(deserializer: D) -> Result<T, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let bytes = match &value {
        Value::Integer(bytes) => u64::try_from(*bytes).ok(),
        Value::Float(bytes) => bytes.to_string().parse().ok(),
        Value::String(text) => text.parse::<bytesize::ByteSize>().ok().map(|size| size.as_u64()),
        _ => None,
    };
    let wrong =
        || D::Error::custom(format!("{value} is not a number of bytes such as \"256MiB\" or 1000000"));
    bytes.map(T::from).ok_or_else(wrong)
}

/// An address to listen on: `host:port`, also as the URL that callers use.
pub(super) fn listen<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let wrong =
        |_| D::Error::custom("an address has a host and a port, in quotes, such as \"127.0.0.1:7500\"");
    let text = String::deserialize(deserializer).map_err(wrong)?;
    Ok(Some(text.strip_prefix("http://").map_or(&*text, |rest| rest.trim_end_matches('/')).to_owned()))
}

/// Reads the number of workers of a copy or member.
pub fn parse_workers(text: &str) -> Result<std::num::NonZeroU16, String> {
    text.trim()
        .parse()
        .map_err(|_| "write how many requests a server handles at once, from 1 to 65535".to_owned())
}

pub(super) fn workers<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<std::num::NonZeroU16>, D::Error> {
    let workers = parse_workers(&i64::deserialize(deserializer)?.to_string());
    workers.map(Some).map_err(|why| serde::de::Error::custom(format!("workers: {why}")))
}

/// A duration as `config apply` shows it.
pub(crate) fn shown(time: Duration) -> String {
    humantime::format_duration(time).to_string()
}

// A duration as text, such as `"500ms"`. For `#[serde(with)]`, which also gives the key its schema.
#[derive(JsonSchema)]
#[schemars(inline, extend("examples" = ["500ms", "30s"]))]
pub(crate) struct DurationText(#[expect(dead_code, reason = "it is the type in the schema")] String);

impl DurationText {
    pub(crate) fn serialize<S: Serializer>(
        duration: &(impl Copy + Into<Option<Duration>>),
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let duration: Option<Duration> = (*duration).into();
        duration.map(shown).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: From<Duration>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let text = String::deserialize(deserializer).map_err(|_| {
            D::Error::custom("a duration needs quotes and a unit, such as \"500ms\" or \"2s\"")
        })?;
        humantime::parse_duration(&text).map(T::from).map_err(|e| {
            D::Error::custom(format!("{text:?} is not a duration such as \"500ms\" or \"2s\" ({e})"))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{NodeFile, read};

    fn node(ward: &str) -> Result<NodeFile, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("listen = 'http://localhost:7500/'\n[[ward]]\nname = 'w'\n{ward}"))
            .unwrap();
        read(file.path()).map_err(|error| error.replace(&file.path().display().to_string(), "f"))
    }

    #[test]
    fn what_is_clear_is_accepted() {
        let keys = "command = \"python3 'my app.py'\"\nenv = { PORT = 8080, DEBUG = true }\noutput = { bytes = '256KiB' }";
        let file = node(&format!("{keys}\nrecycle = {{ memory = 1e9 }}")).unwrap();
        let ward = &file.ward[0];
        assert_eq!(
            (file.listen.as_deref(), ward.command.join("|")),
            (Some("localhost:7500"), "python3|my app.py".into())
        );
        assert_eq!((&*ward.env["PORT"], &*ward.env["DEBUG"], ward.output.bytes), ("8080", "true", 256 << 10));
        assert_eq!(ward.recycle.unwrap().memory, Some(1_000_000_000));
    }

    #[test]
    fn a_size_is_exact_in_every_unit_and_spelling() {
        let read = |text: &str| super::bytes::<_, u64>(toml::Value::String(text.to_owned()));
        let mut dice = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let units =
                [("", 1), ("B", 1), ("kB", 1_000), ("KiB", 1 << 10), ("MB", 1_000_000), ("gib", 1 << 30)];
            let ((unit, bytes), number) = (dice.choice(units).unwrap(), dice.u64(..1_000_000));
            let space = if dice.bool() && !unit.is_empty() { " " } else { "" };
            assert_eq!(read(&format!("{number}{space}{unit}")), Ok(number * bytes));
            assert!(
                read(&format!("-{number}{unit}")).is_err() && read(&format!("{number},5{unit}")).is_err()
            );
        }
    }

    #[test]
    fn otherwise_the_key_and_the_right_form_are_named() {
        for (keys, error) in [
            (
                "command = 'a | b'",
                r#"f:4: a command runs without a shell; for one, write ["sh", "-c", "a | b"]"#,
            ),
            ("command = 'a'\nenv = { V = 1.10 }", r#"f:5: the value of "V" must be a text in quotes"#),
            ("command = 'a'\nrecycle = { memory = 1.5 }", "f:5: 1.5 is not a number of bytes such as"),
            (
                "command = 'a'\nserve = { port = 9000 }",
                "f:5: serve: port is true or false; for a fixed port, write",
            ),
            ("command = 'a'\noutput = { lines = 'all' }", "f:5: output.lines: invalid type: string"),
        ] {
            assert!(node(keys).unwrap_err().starts_with(error), "{:?}", node(keys));
        }
    }
}
