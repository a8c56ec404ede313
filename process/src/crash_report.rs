//! The shapes of the reports that Go, Java, Node, Python and Rust print when a program crashes.
//!
//! A report has a *headline*, which says what happened, and any number of lines of stacks before or after it.

/// How the lines of a stack begin that are not indented.
const STACK_BEGINNINGS: [&str; 17] = [
    // Go
    "created by ",
    "panic({",
    "runtime stack:",
    "[signal ",
    "...",
    // Node
    "Node.js v",
    "----- ",
    "<--- ",
    NODE_HINT,
    // Python
    "Traceback (most recent call last)",
    "Current thread 0x",
    "Thread 0x",
    "Extension modules: ",
    // Rust
    "stack backtrace:",
    "Stack backtrace:",
    "note: run with `RUST_BACKTRACE",
    "note: Some details are omitted",
];

/// Node prints this in place of a stack if a program throws something other than an `Error`.
const NODE_HINT: &str = "(Use `node --trace-uncaught";

/// How headlines of Go and Java begin.
const HEADLINE_BEGINNINGS: [&str; 4] = ["panic: ", "fatal error: ", "Exception in thread ", "Caused by: "];

/// Parts of the messages of Rust's panics that only follow from an earlier one.
const LATER_PANICS: [&str; 5] = [
    "Any { .. }",
    "PoisonError",
    "JoinError::Panic",
    "panic in a destructor",
    "panic in a function that cannot",
];

/// Whether a line is empty, or belongs to a stack or other details.
pub(crate) fn is_detail(line: &str) -> bool {
    matches!(line, "" | "}" | "^")
        || line.starts_with(char::is_whitespace)
        || STACK_BEGINNINGS.iter().any(|beginning| line.starts_with(beginning))
        || line.starts_with("goroutine ") && line.ends_with("]:")
        || is_go_call(line)
        || is_register(line)
        || is_numbered(line) && line.contains(": 0x")
}

/// `main.(*Server).Get(0xc000120000, {0x4a5e53?, 0x3})`
fn is_go_call(line: &str) -> bool {
    let Some((function, arguments)) = line.strip_suffix(')').and_then(|call| call.rsplit_once('(')) else {
        return false;
    };
    let is_part_of_words = |c: char| c.is_ascii_hexdigit() || "x?_.,{} ".contains(c);
    function.contains('.') && !function.contains(' ') && arguments.chars().all(is_part_of_words)
}

/// A register of Go: `rax    0x0`.
fn is_register(line: &str) -> bool {
    let Some((name, value)) = line.split_once("  ").or_else(|| line.split_once("flags ")) else {
        return false;
    };
    name.len() <= 6 && value.trim_start().starts_with("0x")
}

/// A native frame of Rust or Node: `10: 0x195e476 [node]`.
fn is_numbered(line: &str) -> bool {
    line.split_once(": ").is_some_and(|(number, _)| number.parse::<u16>().is_ok())
}

/// Go's `SIGSEGV: segmentation violation`, from C code.
fn is_go_signal(line: &str) -> bool {
    let name = line.strip_prefix("SIG").and_then(|rest| rest.split_once(": "));
    name.is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_uppercase()))
}

/// `TypeError: x is no function`, `Error [ERR_X]: no` or `java.lang.StackOverflowError`.
fn names_exception(line: &str) -> bool {
    let name = line.split(':').next().unwrap_or_default().split(" [").next().unwrap_or_default();
    !name.contains(' ') && (name.ends_with("Error") || name.ends_with("Exception"))
}

fn is_headline_anywhere(line: &str) -> bool {
    HEADLINE_BEGINNINGS.iter().any(|beginning| line.starts_with(beginning)) || is_go_signal(line)
}

fn is_rust_panic(line: &str) -> bool {
    line.starts_with("thread '") && line.contains(" panicked at ")
}

/// Removes the bar that Python draws beside the reports in a group of exceptions.
pub(crate) fn without_margin(line: &str) -> &str {
    line.trim_start().strip_prefix("| ").unwrap_or(line)
}

/// Finds the headline of the last report. In a chain of exceptions, that is the one that was printed last.
pub(crate) fn headline(lines: &[&str]) -> Option<usize> {
    let mut found = None;
    // Python prints the exception after its stack.
    let mut is_after_python_stack = false;
    let mut is_in_exception_group = false;
    // Java and Node print it before. This line is the headline if a frame follows.
    let mut before_stack: Option<usize> = None;
    for (at, &line) in lines.iter().enumerate() {
        // The line that begins a member of the group.
        let is_divider = line.starts_with(' ') && line.trim_start().starts_with("+-") && line.contains("- ");
        is_in_exception_group |= is_divider;
        let line = if is_in_exception_group { without_margin(line) } else { line };
        if is_detail(line) {
            let detail = line.trim_start();
            is_after_python_stack |= is_divider || detail.starts_with("File \"");
            if detail.starts_with("at ") || detail.starts_with(NODE_HINT) {
                found = before_stack.take().or(found);
            } else if detail.starts_with('^') || is_numbered(detail) {
                // The end of Node's excerpt of the source, or a frame of Rust, which has `at` in its second line.
                before_stack = None;
            }
            continue;
        }
        let is_python = std::mem::take(&mut is_after_python_stack);
        if is_rust_panic(line) {
            let message = lines.get(at + 1).copied().unwrap_or_default();
            if found.is_none() || !LATER_PANICS.iter().any(|part| message.contains(part)) {
                found = Some(at);
            }
        } else if is_python || is_headline_anywhere(line) {
            found = Some(at);
        }
        // The message of an exception can have several lines.
        let begins_message = |line: &str| names_exception(line) || is_headline_anywhere(line);
        if begins_message(line) || !before_stack.is_some_and(|before| begins_message(lines[before])) {
            before_stack = Some(at);
        }
    }
    found
}
