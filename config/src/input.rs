//! Reads text however people have saved it: UTF-8 with or without a byte order mark, or UTF-16 with one, as PowerShell
//! writes it. Memory is bounded, whatever the input.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::Path,
};

use bytesize::ByteSize;
use encoding_rs_io::DecodeReaderBytesBuilder;

/// Largest file with settings, in bytes. Parsing TOML takes about 50 times as much memory.
const MAX_FILE_BYTES: usize = 4 << 20;

/// The input as UTF-8, without a byte order mark. Bytes of other encodings pass unchanged.
pub fn decoded(input: impl Read) -> impl BufRead {
    BufReader::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input))
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn too_long(limit: usize) -> io::Error {
    invalid(format!("it has more than {}, which is the limit", ByteSize(limit as u64)))
}

/// UTF-16 without a byte order mark is valid UTF-8 with many zeros.
fn first_foreign(bytes: &[u8]) -> Option<usize> {
    let bad = std::str::from_utf8(bytes).err().map(|error| error.valid_up_to());
    bad.into_iter().chain(bytes.iter().position(|byte| *byte == 0)).min()
}

const FOREIGN: &str = "is in another encoding than UTF-8; save it as UTF-8";

/// Reads all of the input.
///
/// # Errors
/// Fails if it has more than `limit` bytes, or is no text.
pub fn text(input: impl Read, limit: usize) -> io::Result<String> {
    let mut bytes = Vec::new();
    if decoded(input).take(limit as u64 + 1).read_to_end(&mut bytes)? > limit {
        return Err(too_long(limit));
    }
    if let Some(at) = first_foreign(&bytes) {
        return Err(invalid(format!("line {} {FOREIGN}", bytes[..at].split(|byte| *byte == b'\n').count())));
    }
    String::from_utf8(bytes).map_err(io::Error::other)
}

/// Reads a file with settings. Windows line ends become plain ones, also inside of texts.
///
/// # Errors
/// Fails with one line that names the file.
pub fn file(path: &Path) -> Result<String, String> {
    let read =
        File::open(path).and_then(|file| text(file, MAX_FILE_BYTES)).map(|text| text.replace("\r\n", "\n"));
    read.map_err(|why| format!("cannot read {}: {why}", path.display()))
}

/// JSON requests, each on one line, with the number of the line on which it begins.
///
/// The input has one request per line, so that a bad one does not affect the next. But if its first request goes on
/// in the next line, or is an array, brackets separate the requests. After an error of the kind `InvalidData` the next
/// request follows. Any other error is the last item.
pub struct Requests<R> {
    input: Option<R>,
    limit: usize,
    /// An array is one request, not many.
    takes_arrays: bool,
    line: usize,
    is_first: bool,
    by_brackets: bool,
    in_array: bool,
}

/// What has been read of a request.
#[derive(Default)]
struct Request {
    line: usize,
    bytes: Vec<u8>,
    length: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Request {
    fn push(&mut self, byte: u8, limit: usize) {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' if self.in_string => self.is_escaped = true,
            b'"' => self.in_string = !self.in_string,
            b'{' | b'[' if !self.in_string => self.depth += 1,
            b'}' | b']' if !self.in_string => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        self.length += 1;
        if self.length <= limit {
            self.bytes.push(if !self.in_string && matches!(byte, b'\r' | b'\n') { b' ' } else { byte });
        }
    }

    /// Whether it ends where a program that formats JSON would end a line.
    fn goes_on(&self) -> bool {
        self.depth > 0
            && !self.in_string
            && matches!(self.bytes.trim_ascii_end().last(), Some(b'{' | b'[' | b','))
    }

    fn text(mut self, limit: usize) -> io::Result<String> {
        if self.length > limit {
            return Err(too_long(limit));
        }
        self.bytes.truncate(self.bytes.trim_ascii_end().len());
        match first_foreign(&self.bytes) {
            Some(_) => Err(invalid(format!("it {FOREIGN}"))),
            None => String::from_utf8(self.bytes).map_err(io::Error::other),
        }
    }
}

impl<R: BufRead> Requests<R> {
    /// `limit` is the most bytes of one request.
    pub fn new(input: R, limit: usize, takes_arrays: bool) -> Self {
        let (is_first, by_brackets, in_array) = (true, false, false);
        Self { input: Some(input), limit, takes_arrays, line: 1, is_first, by_brackets, in_array }
    }

    /// Takes one byte. Returns whether the request is complete.
    fn take_byte(&mut self, request: &mut Request, byte: u8) -> bool {
        let line = self.line;
        self.line += usize::from(byte == b'\n');
        if request.length == 0 {
            let may_be_array = !self.in_array && !self.takes_arrays && (self.is_first || self.by_brackets);
            match byte {
                b'[' if may_be_array => (self.in_array, self.by_brackets) = (true, true),
                b']' if self.in_array => self.in_array = false,
                b',' if self.by_brackets => {}
                _ if byte.is_ascii_whitespace() => {}
                _ => {
                    request.line = line;
                    request.push(byte, self.limit);
                }
            }
            return false;
        }
        if byte == b'\n' {
            self.by_brackets |= self.is_first && request.goes_on();
            if !self.by_brackets || request.in_string || request.depth == 0 {
                return true;
            }
        }
        let is_outside = self.by_brackets && request.depth == 0 && !request.in_string;
        if is_outside && matches!(byte, b',' | b']') {
            self.in_array &= byte == b',';
            return true;
        }
        request.push(byte, self.limit);
        self.by_brackets && request.depth == 0 && !request.in_string && matches!(byte, b'}' | b']')
    }

    fn read(&mut self, input: &mut R, request: &mut Request) -> io::Result<bool> {
        loop {
            let bytes = input.fill_buf()?;
            let (length, end) = (bytes.len(), bytes.iter().position(|byte| self.take_byte(request, *byte)));
            input.consume(end.map_or(length, |end| end + 1));
            if end.is_some() || length == 0 {
                return Ok(end.is_some());
            }
        }
    }
}

impl<R: BufRead> Iterator for Requests<R> {
    type Item = (usize, io::Result<String>);

    fn next(&mut self) -> Option<Self::Item> {
        let (mut input, mut request) = (self.input.take()?, Request::default());
        match self.read(&mut input, &mut request) {
            Ok(true) => self.input = Some(input),
            Ok(false) if request.length > 0 => {}
            Ok(false) if self.in_array => {
                return Some((self.line, Err(invalid("the input ends before the `]` of its array".into()))));
            }
            Ok(false) => return None,
            Err(error) => return Some((self.line, Err(error))),
        }
        self.is_first = false;
        Some((request.line, request.text(self.limit)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn requests(input: &[u8]) -> Vec<(usize, String)> {
        let text = |read: io::Result<String>| read.unwrap_or_else(|error| format!("error: {error}"));
        Requests::new(decoded(input), 1_024, false).map(|(line, read)| (line, text(read))).collect()
    }

    /// The text as editors and shells save it.
    fn saved(text: &str) -> [Vec<u8>; 5] {
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16 = |bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(bytes).collect();
        let without_end = text.trim_end().into();
        [text.into(), without_end, windows.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
    }

    fn value(dice: &mut fastrand::Rng, depth: u8) -> Value {
        let text = |dice: &mut fastrand::Rng| -> String {
            (0..dice.u8(..6))
                .filter_map(|_| dice.choice(["{", "}", "[", "]", ",", "\"", "\\", "\n", " ", "ü", "😀"]))
                .collect()
        };
        match if depth == 0 { 0 } else { dice.u8(if depth < 3 { 0..4 } else { 2..4 }) } {
            0 => (0..dice.u8(..3)).map(|_| (text(dice), value(dice, depth + 1))).collect(),
            1 => (0..dice.u8(..3)).map(|_| value(dice, depth + 1)).collect(),
            2 => json!(text(dice)),
            _ => json!(dice.f64()),
        }
    }

    #[test]
    fn every_layout_and_encoding_gives_the_same_requests() {
        for seed in 0..300 {
            let mut dice = fastrand::Rng::with_seed(seed);
            let mut all = vec![json!({"first": seed})];
            all.extend((0..dice.u8(..4)).map(|_| value(&mut dice, 0)));
            let lines: String = all.iter().map(|it| format!("{it}\n\n")).collect();
            let pretty: String = all.iter().map(|it| format!("{it:#}\n")).collect();
            let array = json!(all);
            for input in
                [lines, pretty, format!("{array}\n"), format!("{array:#}\n")].iter().flat_map(|it| saved(it))
            {
                let read = requests(&input);
                let values: Vec<Value> =
                    read.iter().map(|(_, it)| serde_json::from_str(it).unwrap()).collect();
                assert!(
                    values == all && read.iter().all(|(_, it)| !it.contains('\n')),
                    "seed {seed}: {read:?}"
                );
            }
        }
    }

    #[test]
    fn a_bad_line_is_named_and_does_not_affect_the_next() {
        let input = [b"{\"a\": 1\n\n{\"a\": \"\xfc\"}\n".as_slice(), &[b'x'; 5_000], b"\n{\n{}"].concat();
        let expected = [
            (1, "{\"a\": 1"),
            (3, "error: it is in another encoding than UTF-8; save it as UTF-8"),
            (4, "error: it has more than 1.0 KiB, which is the limit"),
            (5, "{"),
            (6, "{}"),
        ];
        assert_eq!(requests(&input), expected.map(|(line, text)| (line, text.to_owned())));
        assert_eq!(
            requests(b"[\n{},\n")[1],
            (3, "error: the input ends before the `]` of its array".to_owned())
        );
    }

    #[test]
    fn a_file_is_the_same_text_however_it_was_saved_or_its_line_is_named() {
        for input in saved("a = 'ü'\n") {
            assert_eq!(text(input.as_slice(), 100).unwrap().trim_end(), "a = 'ü'");
        }
        let error = |input: &[u8]| text(input, 8).unwrap_err().to_string();
        assert!(error(b"a\n# \xfc").starts_with("line 2 is in another encoding"));
        assert!(error(b"a\0=\0").starts_with("line 1 is in another encoding"));
        assert_eq!(error(b"123456789"), "it has more than 8 B, which is the limit");
    }
}
