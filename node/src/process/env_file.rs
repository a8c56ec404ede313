//! Reads files with environment variables as docker-compose reads an `env_file`. No error has a value in it.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use wardkeep_server::variables::{MAX_BYTES, Unset, substitute};

/// Largest file. Linux usually gives a program 2 MiB for its arguments and variables.
const MAX_FILE_BYTES: u64 = 1 << 20;

pub(crate) type Variables = BTreeMap<String, String>;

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
                .and_then(|text| parse(&text, outer, variables))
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
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = rest.as_chunks().0.iter().copied().map(unit);
        char::decode_utf16(units).map(|it| it.unwrap_or('\0')).collect()
    };
    let text: String = match bytes {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        _ => bytes
            .utf8_chunks()
            .flat_map(|it| [it.valid(), if it.invalid().is_empty() { "" } else { "\0" }])
            .collect(),
    };
    match text.split_once('\0') {
        Some((before, _)) => Err((
            before.split('\n').count(),
            "this line is in another encoding; save the file as UTF-8".into(),
        )),
        None => Ok(text
            .trim_start_matches('\u{feff}')
            .replace(if text.contains('\n') { "\r\n" } else { "\r" }, "\n")),
    }
}

fn parse(text: &str, outer: Outer<'_>, variables: &mut Variables) -> Result<(), Wrong> {
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let line = || text[..text.len() - rest.len()].split('\n').count();
        rest = statement(rest, outer, variables).map_err(|what| (line(), what))?.trim_start();
    }
    Ok(())
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Reads a comment or a variable, and returns what follows.
fn statement<'a>(text: &'a str, outer: Outer<'_>, variables: &mut Variables) -> Result<&'a str, String> {
    if text.starts_with('#') {
        return Ok(split_line(text).1);
    }
    let text = text.strip_prefix("export").filter(|it| it.starts_with([' ', '\t'])).unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err("this is not like NAME=value; correct it, or begin it with #".into());
    }
    // A name alone passes on the node's variable.
    let Some(rest) = rest.strip_prefix(['=', ':']) else {
        variables.extend(outer(name).map(|value| (name.to_owned(), value)));
        return Ok(rest);
    };
    let value_of = |name: &str| outer(name).or_else(|| variables.get(name).cloned());
    let replaced = |text: &str| substitute(text, &value_of, Unset::Empty);
    let rest = rest.trim_start_matches([' ', '\t']);
    let read = match rest.chars().next() {
        Some('\'') => quoted(rest, '\''),
        Some('"') => quoted(rest, '"').and_then(|(value, rest)| Ok((replaced(&value)?, rest))),
        _ => {
            let (line, rest) = split_line(rest);
            replaced(line.split(" #").next().unwrap_or(line).trim_end()).map(|value| (value, rest))
        }
    };
    let (value, rest) = read.map_err(|what| format!("{name}: {what}"))?;
    if name.len() + value.len() + 2 > MAX_BYTES {
        return Err(format!("{name}: the value is too long for a variable; pass it in a file"));
    }
    variables.insert(name.to_owned(), value);
    Ok(rest)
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
            (Variables::new(), |name: &str| (name == "OUTER").then(|| "outer".to_owned()));
        parse(&text(bytes)?, &outer, &mut variables).map(|()| variables)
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
                assert_eq!(read(&saved).unwrap()["V"], value, "{lines}");
            }
        }
    }

    #[test]
    fn a_first_comment_does_not_hide_a_file_with_old_line_ends() {
        assert_eq!(read(b"# comment\rV=1\r").unwrap()["V"], "1");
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
}
