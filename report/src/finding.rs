//! A problem or a notice, and what it is about.

use crate::format::one_line;

/// Findings about a fleet, one phrase each.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Something that should run is down, or may not work.
    pub problems: Vec<Finding>,
    /// Nothing is wrong, but the operator may want to know.
    pub notices: Vec<Finding>,
}

impl Findings {
    pub(crate) fn problem(&mut self, about: &About, kind: &'static str, text: impl AsRef<str>) {
        self.problems.push(about.is(kind, text));
    }

    pub(crate) fn notice(&mut self, about: &About, kind: &'static str, text: impl AsRef<str>) {
        self.notices.push(about.is(kind, text));
    }
}

/// A problem or a notice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// With `subject`, it stays the same for as long as this lasts.
    pub kind: &'static str,
    pub subject: About,
    pub text: String,
}

/// What a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize, serde::Serialize)]
pub enum About {
    Supervisor,
    Node(String),
    /// `NODE/WARD`.
    Ward(String),
    /// The wards of this name, on all nodes.
    Service(String),
    Group(String),
    Queue(String),
    Schedule(String),
    Certificate(String),
    /// The ward or node that is deployed.
    Deploy(String),
    /// The ID of the error with which it was blocked.
    Request(String),
}

impl About {
    pub fn name(&self) -> &str {
        match self {
            Self::Supervisor => "supervisor",
            Self::Node(name)
            | Self::Ward(name)
            | Self::Service(name)
            | Self::Group(name)
            | Self::Queue(name)
            | Self::Schedule(name)
            | Self::Certificate(name)
            | Self::Deploy(name)
            | Self::Request(name) => name,
        }
    }

    pub(crate) fn is(&self, kind: &'static str, text: impl AsRef<str>) -> Finding {
        Finding { kind, subject: self.clone(), text: one_line(text.as_ref()) }
    }
}

pub fn texts(findings: &[Finding]) -> Vec<&str> {
    findings.iter().map(|finding| finding.text.as_str()).collect()
}
