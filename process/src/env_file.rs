//! Reads files with environment variables as docker-compose reads an `env_file`. No error or warning has a value in it.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use encoding_rs::UTF_8;
use wardkeep_server::{
    secrets,
    variables::{MAX_BYTES, substitute_noting_unset},
};

/// Largest file. Linux usually gives a program 2 MiB for its arguments and variables.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Most bytes in all files of a program, after `$NAME` is replaced. Without a limit, a few lines could fill the
/// node's memory.
const MAX_EXPANDED_BYTES: usize = 2 << 20;

/// Most warnings about the files of one program. They are logged at each start.
const MAX_WARNINGS: usize = 10;

/// What the node replaces with the address of a program that serves.
const PLACEHOLDERS: [&str; 2] = ["{port}", "{socket}"];

/// What has been read from the files of one program.
#[derive(Debug, Default)]
pub(crate) struct Variables {
    pub(crate) values: BTreeMap<String, String>,
    /// The variables in which `{port}` and `{socket}` are plain text, because they were written in single quotes.
    pub(crate) literal: BTreeSet<String>,
    /// Each has file, line and remedy.
    pub(crate) warnings: Vec<String>,
    /// Includes values that a later line has replaced.
    expanded_bytes: usize,
}

/// The right side of an assignment.
#[derive(Default)]
struct Value {
    text: String,
    is_literal: bool,
    warning: Option<String>,
}

fn has_placeholder(text: &str) -> bool {
    PLACEHOLDERS.iter().any(|placeholder| text.contains(placeholder))
}

impl Variables {
    fn set(&mut self, name: &str, value: Value) -> Result<(), String> {
        // With `=` and the final NUL.
        let bytes = name.len() + value.text.len() + 2;
        if bytes > MAX_BYTES {
            return Err(format!("{name}: the value is too long for a variable; pass it in a file"));
        }
        self.expanded_bytes += bytes;
        if self.expanded_bytes > MAX_EXPANDED_BYTES {
            return Err(format!(
                "{name}: the variables have more than 2 MiB together; pass large values in files of their own"
            ));
        }
        if value.is_literal && has_placeholder(&value.text) {
            self.literal.insert(name.to_owned());
        } else {
            self.literal.remove(name);
        }
        secrets::add(name, &value.text);
        self.values.insert(name.to_owned(), value.text);
        Ok(())
    }

    /// Replaces the variables in a value. Text from single quotes stays literal when another variable takes it over.
    fn expand(&self, written: &str, outer: Outer<'_>) -> Result<Value, String> {
        let is_template = Cell::new(has_placeholder(written));
        let value_of = |name: &str| {
            let (value, is_literal) = match outer(name) {
                Some(value) => (value, false),
                None => (self.values.get(name)?.clone(), self.literal.contains(name)),
            };
            if !is_literal && has_placeholder(&value) {
                is_template.set(true);
            }
            Some(value)
        };
        let (text, unset) = substitute_noting_unset(written, &value_of)?;
        let warning = unset.map(|name| {
            let braced = format!("${{{name}}}");
            // Without braces, the name may well be the rest of a password.
            let shown = if written.contains(&braced) { &braced } else { "a $name in its value" };
            format!("{shown} is not set, and is left out; set it, or put the value in single quotes to keep the `$`")
        });
        Ok(Value { text, is_literal: !is_template.get(), warning })
    }
}

/// Looks up a variable that is not from a file.
pub(crate) type Outer<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Clone, Debug)]
pub(crate) struct EnvFile {
    pub(crate) path: PathBuf,
    pub(crate) is_required: bool,
}

impl EnvFile {
    /// Adds the variables of this file. The error has file, line and remedy.
    pub(crate) fn read(&self, dir: &Path, outer: Outer<'_>, variables: &mut Variables) -> Result<(), String> {
        let path = dir.join(&self.path);
        let shown = path.display();
        match bytes(&path) {
            Ok(bytes) => text(&bytes)
                .and_then(|text| parse(&path, &text, outer, variables))
                .map_err(|(line, what)| format!("{shown}:{line}: {what}")),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("cannot read {shown}: {error}"))
            }
            Err(_) if self.is_required => {
                let whole = std::path::absolute(&path).unwrap_or_else(|_| path.clone());
                Err(format!("there is no file {}; create it, or correct the path", whole.display()))
            }
            Err(_) => Ok(()),
        }
    }
}

fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    // To open a pipe would wait for its writer.
    if !path.metadata()?.is_file() && path != Path::new("/dev/null") {
        return Err(io::Error::other("it is not an ordinary file; name one"));
    }
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("it has more than 1 MiB; pass large values in files of their own"));
    }
    Ok(bytes)
}

/// A line number, and what is wrong there.
type Wrong = (usize, String);

/// UTF-8, or UTF-16 with a byte order mark, with plain line ends.
fn text(bytes: &[u8]) -> Result<String, Wrong> {
    let (text, _, is_damaged) = UTF_8.decode(bytes);
    // UTF-16 without a byte order mark is valid UTF-8 with many zeros.
    let is_foreign = |it: char| it == '\0' || is_damaged && it == char::REPLACEMENT_CHARACTER;
    if let Some((before, _)) = text.split_once(is_foreign) {
        let line = before.split('\n').count();
        return Err((line, "this line is in another encoding; save the file as UTF-8".into()));
    }
    Ok(text.replace(if text.contains('\n') { "\r\n" } else { "\r" }, "\n"))
}

fn parse(path: &Path, text: &str, outer: Outer<'_>, variables: &mut Variables) -> Result<(), Wrong> {
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let line = || text[..text.len() - rest.len()].split('\n').count();
        let (warning, after) = statement(rest, outer, variables).map_err(|what| (line(), what))?;
        if let Some(what) = warning
            && variables.warnings.len() < MAX_WARNINGS
        {
            variables.warnings.push(format!("{}:{}: {what}", path.display(), line()));
        }
        rest = after.trim_start();
    }
    Ok(())
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Reads a comment or a variable, and returns a warning about it and what follows.
fn statement<'a>(
    text: &'a str,
    outer: Outer<'_>,
    variables: &mut Variables,
) -> Result<(Option<String>, &'a str), String> {
    if text.starts_with('#') {
        return Ok((None, split_line(text).1));
    }
    let text = text.strip_prefix("export").filter(|it| it.starts_with([' ', '\t'])).unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err("this is not like NAME=value; correct it, or begin it with #".into());
    }
    // A name alone passes on the node's variable.
    let Some(rest) = rest.strip_prefix(['=', ':']) else {
        if let Some(text) = outer(name) {
            variables.set(name, Value { text, ..Value::default() })?;
        }
        return Ok((None, rest));
    };
    let (mut value, rest) = value(rest, outer, variables).map_err(|what| format!("{name}: {what}"))?;
    let written = &text[..text.len() - rest.len()];
    if written.contains("$$") && !value.text.contains("$$") && value.text.contains('$') {
        let what = "`$$` is read as one `$`, as in Compose and unlike in foreman; put the value in single quotes to say what it is";
        value.warning.get_or_insert_with(|| what.to_owned());
    }
    let warning = value.warning.take().map(|what| format!("{name}: {what}"));
    variables.set(name, value)?;
    Ok((warning, rest))
}

/// The value with which a text begins, and what follows.
fn value<'a>(text: &'a str, outer: Outer<'_>, variables: &Variables) -> Result<(Value, &'a str), String> {
    let text = text.trim_start_matches([' ', '\t']);
    match text.chars().next() {
        Some('\'') => {
            let (text, rest) = quoted(text, '\'')?;
            Ok((Value { text, is_literal: true, warning: None }, rest))
        }
        Some('"') => {
            let (written, rest) = quoted(text, '"')?;
            Ok((variables.expand(&written, outer)?, rest))
        }
        _ => {
            let (line, rest) = split_line(text);
            let written = line.split(" #").next().unwrap_or(line).trim_end();
            Ok((variables.expand(written, outer)?, rest))
        }
    }
}

/// The text between quotes, and what follows. Only double quotes have escapes other than that of the quote itself.
fn quoted(text: &str, quote: char) -> Result<(String, &str), String> {
    let (mut value, mut chars) = (String::new(), text[1..].chars());
    while let Some(next) = chars.next() {
        if next == quote {
            let after = split_line(chars.as_str()).0.trim_start();
            // Compose would take the rest for another variable, and cut the value short without a word.
            if !after.is_empty() && !after.starts_with('#') {
                return Err(format!(
                    "text follows the closing {quote}; write \\{quote} for one in the value"
                ));
            }
            return Ok((value, chars.as_str()));
        }
        match (next == '\\').then(|| chars.next()).flatten() {
            None => value.push(next),
            Some(escaped) if escaped == quote => value.push(quote),
            Some('$') if quote == '"' => value.push_str("$$"),
            Some(escaped) => match "abfnrtv\\".find(escaped).filter(|_| quote == '"') {
                Some(at) => value.push(b"\x07\x08\x0c\n\r\t\x0b\\"[at].into()),
                None => value.extend([next, escaped]),
            },
        }
    }
    Err(format!("the closing {quote} is missing"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Variables, Wrong> {
        let (mut variables, outer) =
            (Variables::default(), |name: &str| (name == "OUTER").then(|| "outer".to_owned()));
        parse(Path::new("f.env"), &text(bytes)?, &outer, &mut variables).map(|()| variables)
    }

    /// Lines, and the value that docker-compose gives to `V`.
    const LINES: [(&str, &str); 22] = [
        ("V=plain text ", "plain text"),
        ("  export V = spaced", "spaced"),
        ("V: yaml", "yaml"),
        ("V=", ""),
        ("V=a=b:c", "a=b:c"),
        ("V=a # comment", "a"),
        ("V=a#b", "a#b"),
        ("# V=no\n\nV=1\nV=2", "2"),
        ("V=\"a # b\" # comment", "a # b"),
        (r"V=a\tb", r"a\tb"),
        (r#"V="a\tb\n\\ \" \$A \d""#, "a\tb\n\\ \" $A \\d"),
        (r"V='$OUTER \n it\'s'", r"$OUTER \n it's"),
        ("V=\"two\nlines\"", "two\nlines"),
        ("V='two\n# lines'", "two\n# lines"),
        ("V={\"k\": \"ü\"}", "{\"k\": \"ü\"}"),
        ("A=1\nV=${A}-$OUTER-$NO-${NO:-x}", "1-outer--x"),
        ("OUTER=inner\nV=\"$OUTER\"", "outer"),
        ("V=pa$$word$", "pa$word$"),
        ("V=1\nV", "1"),
        ("NO\nV=after", "after"),
        ("exported=1\nV=$exported", "1"),
        ("a.b-c=1\nV=x", "x"),
    ];

    #[test]
    fn a_file_gives_the_values_of_compose_however_it_was_saved() {
        for (lines, value) in LINES {
            let windows = format!("\u{feff}{}\r\n", lines.replace('\n', "\r\n"));
            let wide = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(windows.encode_utf16().flat_map(unit));
            for saved in
                [lines.into(), windows.clone().into_bytes(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)]
            {
                assert_eq!(read(&saved).unwrap().values["V"], value, "{lines}");
            }
        }
    }

    #[test]
    fn a_first_comment_does_not_hide_a_file_with_old_line_ends() {
        assert_eq!(read(b"# comment\rV=1\r").unwrap().values["V"], "1");
    }

    #[test]
    fn an_error_has_its_line_and_no_value() {
        for (bytes, line, says) in [
            (&b"A=1\n\nmy secret"[..], 3, "this is not like NAME=value"),
            (b"=secret", 1, "this is not like NAME=value"),
            (b"A='x\ny'\nB=\"secret\nC=1", 3, "B: the closing \" is missing"),
            (b"A='it's secret'", 1, "A: text follows the closing '"),
            (b"A=${secret", 1, "A: a `${` has no `}`"),
            (b"A=1\nB=secret\xfc", 2, "this line is in another encoding"),
        ] {
            let (at, what) = read(bytes).unwrap_err();
            assert!(at == line && what.starts_with(says) && !what.contains("secret"), "{at}: {what}");
        }
    }

    #[test]
    fn placeholders_from_single_quotes_are_literal_also_in_other_variables() {
        let file = "A='{port}'\nB=\"x$A\"\nC={port}\nD=$C\nE=\"{socket}\"\nF='{socket}'\nF={socket}\nG={port}\nG='{socket}'";
        assert_eq!(Vec::from_iter(read(file.as_bytes()).unwrap().literal), ["A", "B", "G"]);
    }

    #[test]
    fn a_variable_that_is_not_set_gets_a_warning_that_shows_no_part_of_a_password() {
        let harmless = "A='$NO'\nB=$$NO ${NO:-}${NO-x}${NO:+x} $A $OUTER 5$\nE=\nC=\"\\$NO $E\"\nNO\n";
        let file = format!("{harmless}PASSWORD=north$wind42\nURL=\"${{NO:-${{HOST}}}}/x\"");
        let warnings = read(file.as_bytes()).unwrap().warnings;
        assert_eq!(
            Vec::from_iter(warnings.iter().filter_map(|warning| warning.split(',').next())),
            [
                "f.env:2: B: `$$` is read as one `$`",
                "f.env:6: PASSWORD: a $name in its value is not set",
                "f.env:7: URL: ${HOST} is not set"
            ]
        );
        assert_eq!(read("A=$NO\n".repeat(99).as_bytes()).unwrap().warnings.len(), MAX_WARNINGS);
    }

    #[test]
    fn a_small_file_cannot_expand_without_limit() {
        let large = format!("A={}\n", "x".repeat(100_000));
        let copies = |count| large.clone() + &String::from_iter((0..count).map(|n| format!("V{n}=$A\n")));
        assert_eq!(read(copies(19).as_bytes()).unwrap().values.len(), 20);
        let (line, what) = read(copies(5_000).as_bytes()).unwrap_err();
        assert!(line == 21 && what.starts_with("V19: the variables have more than 2 MiB"), "{line}: {what}");
    }
}
