//! Which methods of a ward are sent only once, and what would change that.

use wardkeep_proto::{
    patterns::matches,
    protocol::http::ward_of,
    v1::{Ward, WardSpec},
};

use crate::{
    containers,
    format::{list, one_line, some},
    services::short_method,
};

/// Most methods that a sentence names.
const MAX_NAMED: usize = 12;

/// Where a user declares methods.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Declaring {
    InFile,
    WithFlag,
    WithLabel,
}

impl Declaring {
    pub fn of(ward: &Ward) -> Self {
        if containers::of(ward).is_some() { Self::WithLabel } else { Self::InFile }
    }

    fn line(self, key: &str, patterns: &[&str]) -> String {
        match self {
            Self::InFile => format!("{key} = {patterns:?}"),
            Self::WithFlag => format!("--{key} '{}'", patterns.join(",")),
            Self::WithLabel => format!("wardkeep.{key}: \"{}\"", patterns.join(",")),
        }
    }
}

/// The line that declares methods or paths safe.
pub fn declaration(patterns: &[&str], how: Declaring) -> String {
    how.line("safe", patterns)
}

/// The methods that are not hedged, with the line that would change that. `None` if there are none.
pub fn sent_once(spec: &WardSpec, how: Declaring) -> Option<String> {
    if is_http(spec) {
        return Some(sent_once_in_http(spec, how));
    }
    if spec.methods.is_empty() {
        let declared = list(spec.safe.iter().chain(&spec.idempotent), MAX_NAMED);
        let text = match some(&declared) {
            _ if spec.services.is_empty() => return None,
            Some(declared) => format!("all methods but {declared}"),
            None => format!(
                "all methods. To hedge those that only read, add a line like {}",
                declaration(&["*/Get*"], how)
            ),
        };
        return Some(one_line(&text));
    }
    let names = list(spec.sent_once.iter().map(|path| short_method(path)), MAX_NAMED);
    let patterns =
        Vec::from_iter(spec.sent_once.iter().take(MAX_NAMED).map(|path| path.trim_start_matches('/')));
    let line = declaration(&patterns, how);
    some(&names).map(|names| {
        one_line(&format!(
            "{names}. To hedge them, remove the methods that write from this, and add it: {line}"
        ))
    })
}

pub fn is_http(spec: &WardSpec) -> bool {
    spec.services.iter().any(|service| ward_of(service).is_some())
}

fn sent_once_in_http(spec: &WardSpec, how: Declaring) -> String {
    let unsafe_ones = "all requests but GET, HEAD and OPTIONS, and addresses with a token";
    if !spec.once.is_empty() {
        return one_line(&format!("{unsafe_ones}, and all to {}", list(&spec.once, MAX_NAMED)));
    }
    let line = how.line("once", &["/login/*"]);
    format!("{unsafe_ones}. If a GET changes something, name its path, as in {line}")
}

/// The patterns of a ward. One that matches none of its methods is marked.
pub fn patterns(spec: &WardSpec, patterns: &[String]) -> String {
    let shown = |pattern: &String| {
        let is_idle = !spec.methods.is_empty() && !spec.methods.iter().any(|path| matches(pattern, path));
        if is_idle { format!("{pattern} (matches no method)") } else { pattern.clone() }
    };
    Vec::from_iter(patterns.iter().map(shown)).join(", ")
}
