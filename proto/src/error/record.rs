//! The error itself: the type [`Error`] and the trait [`Kind`] that it is made from.

use std::{error::Error as StdError, fmt, panic::Location, time::Duration};

use chrono::{DateTime, Utc};
use tracing::Span;

use crate::{
    context::{self, RequestContext},
    convert::{machine_name, new_id, timestamp},
    error::{Code, Frames, build_id, details, exact_hash, group_hash, logical_site, stack::MAX_FRAMES},
    v1,
};

/// The [reason](Kind::reason) of an error when it is not known whether the call was carried out: it was cut
/// off after its work had begun, or may have begun, and the method is not known to be idempotent. Sending the
/// call again could do the work twice.
pub const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";

/// What users are told about an [`OUTCOME_UNKNOWN`] error.
pub const OUTCOME_UNKNOWN_LINE: &str =
    "It is not known whether this was done. Please check before you try again.";

/// What users are told about an internal failure. An [`Error`] adds its ID.
pub const UNEXPECTED_LINE: &str = "Something went wrong on our side. Please report this ID.";

/// The same, for errors without an ID that anyone could look up.
pub const UNEXPECTED_LINE_WITHOUT_ID: &str = "Something went wrong on our side.";

/// In a line for users, these words are followed by the error's ID.
const ASKS_FOR_ID: &str = "report this ID";

/// Version of the `wardkeep.v1.Error` layout that this crate writes.
pub const LAYOUT_VERSION: u32 = 1;

/// The failures of one domain. Usually this is an enum that derives `thiserror::Error`. Its `Display` text
/// becomes [`Error::what`], and its `source()` chain becomes the causes.
///
/// `?` turns a kind into an [`Error`]. In tonic handlers, which return a `Status`, it needs
/// [`into_status!`](crate::into_status).
// For a failed `?`, the compiler shows only the label.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be converted into a wardkeep `Error`: it does not implement `Kind`",
    label = "this failure has no `Kind`: `.unexpected()?` passes it on as a bug, or implement `Kind` for it",
    note = "`.unexpected()` comes with `use wardkeep_proto::ResultExt as _`"
)]
pub trait Kind: StdError + Send + Sync + 'static {
    /// Who defines the reasons, as in `google.rpc.ErrorInfo.domain`: for example `library.example.com`.
    fn domain(&self) -> &'static str;
    /// A stable name in UPPER_SNAKE_CASE, unique within the domain.
    fn reason(&self) -> &'static str;
    /// The gRPC code.
    fn code(&self) -> Code;
    /// One friendly line for users, without internals. It should say whether the problem will pass. If it has
    /// the words "report this ID", the ID is put after them.
    fn user_message(&self) -> String;
    /// How long to wait before trying again. `None` if trying again does not help.
    fn retry_after(&self) -> Option<Duration> {
        None
    }
    /// URL of a page about this error. Sent as `google.rpc.Help`.
    fn help_url(&self) -> Option<String> {
        None
    }
    /// Whether the error is a bug (for example, garbage from a peer) rather than a failure to be expected.
    fn is_malformed(&self) -> bool {
        false
    }
}

/// A well-formed error. See the [module](crate::error).
#[derive(Clone)]
pub struct Error(pub(crate) Box<Inner>);

#[derive(Clone, Default)]
pub(crate) struct Inner {
    pub(crate) record: v1::Error,
    /// The message of the original status, if it differs from the user's line.
    pub(crate) status_message: Option<String>,
    /// The details that the author of the original status attached.
    pub(crate) foreign_details: Vec<prost_types::Any>,
    /// The encoded details as they were received. Set only if the record has a later layout than this crate
    /// knows, so that they can be passed on unchanged.
    pub(crate) raw_details: Option<Vec<u8>>,
    /// The ID is that of a record which is stored elsewhere. This one must not take its place.
    pub(crate) has_borrowed_id: bool,
}

impl Error {
    /// Creates an error of this kind, with the caller's place and the current time.
    #[track_caller]
    pub fn new(kind: impl Kind) -> Self {
        Self::from_kind(&kind, Location::caller())
    }

    fn from_kind(kind: &dyn Kind, site: &'static Location<'static>) -> Self {
        let retry = kind.retry_after();
        let mut error = Self::blank(kind.code(), site_of(site), Frames::capture());
        let record = &mut error.0.record;
        record.domain = kind.domain().to_owned();
        record.kind = kind.reason().to_owned();
        record.what = kind.to_string();
        record.user_message = with_id(&one_line(&kind.user_message(), kind.code()), &record.id);
        record.transitory = retry.is_some();
        record.retry_delay = retry.map(crate::convert::duration);
        record.help_url = kind.help_url().unwrap_or_default();
        record.malformed = kind.is_malformed();
        error.set_causes(kind.source());
        error.rehash();
        error
    }

    /// Creates an error with ID, time, machine, request, site and stack. The caller fills in the rest.
    pub(crate) fn blank(code: Code, site: v1::Site, frames: Frames) -> Self {
        let mut error = Self::blank_at(code, site);
        if let Some(hop) = error.0.record.hops.last_mut() {
            hop.frames = frames.into_vec();
            build_id().clone_into(&mut hop.build_id);
        }
        error
    }

    /// Like [`Self::blank`], without a stack: for errors that did not occur in this process.
    pub(crate) fn blank_at(code: Code, site: v1::Site) -> Self {
        let current = context::current();
        let record = v1::Error {
            version: LAYOUT_VERSION,
            id: new_id().to_string(),
            occurred_at: Some(timestamp(Utc::now())),
            machine: machine_name().to_owned(),
            code: code as i32,
            request_id: current.as_ref().map_or_default(|c| c.request_id.to_string()),
            trace_id: crate::trace::trace_id(&Span::current())
                .or_else(|| current.as_ref().and_then(|c| c.trace_id().map(str::to_owned)))
                .unwrap_or_default(),
            hops: hops_to(current.as_deref(), site),
            ..Default::default()
        };
        Self::from_proto(record)
    }

    /// Fills in a blank error that has no [`Kind`].
    pub(crate) fn described(mut self, domain: &str, reason: &str, what: String, malformed: bool) -> Self {
        self.0.record.user_message = with_id(default_user_message(self.code()), self.id());
        let record = &mut self.0.record;
        (record.domain, record.kind) = (domain.to_owned(), reason.to_owned());
        (record.what, record.malformed) = (what, malformed);
        self.rehash();
        self
    }

    /// Records a chain of causes. A chain that is longer than `MAX_CAUSES`, or cyclic, is cut.
    pub(crate) fn set_causes(&mut self, first: Option<&(dyn StdError + 'static)>) {
        const MAX_CAUSES: usize = 16;
        let mut chain = std::iter::successors(first, |&e| e.source());
        self.0.record.causes =
            chain.by_ref().take(MAX_CAUSES).map(|e| v1::Cause { what: e.to_string() }).collect();
        if chain.next().is_some() {
            self.0.record.truncated.push("causes".to_owned());
        }
    }

    pub(crate) fn rehash(&mut self) {
        self.0.record.group_hash = group_hash(&self.0.record);
        self.0.record.exact_hash = exact_hash(&self.0.record);
    }

    /// The error's ID: a UUIDv7 in text form, the same in every log and on every machine.
    pub fn id(&self) -> &str {
        &self.0.record.id
    }

    /// When the error occurred: UTC, by the clock of the machine where it occurred.
    pub fn occurred_at(&self) -> DateTime<Utc> {
        let t = self.0.record.occurred_at.unwrap_or_default();
        DateTime::from_timestamp(t.seconds, u32::try_from(t.nanos).unwrap_or(0)).unwrap_or_default()
    }

    /// The machine where the error occurred.
    pub fn machine(&self) -> &str {
        &self.0.record.machine
    }

    /// The gRPC code.
    pub fn code(&self) -> Code {
        Code::from_i32(self.0.record.code)
    }

    /// Who defines the [reason](Self::reason).
    pub fn domain(&self) -> &str {
        &self.0.record.domain
    }

    /// The stable reason, such as `SHELF_FULL`.
    pub fn reason(&self) -> &str {
        &self.0.record.kind
    }

    /// What went wrong, for engineers.
    pub fn what(&self) -> &str {
        &self.0.record.what
    }

    /// What went wrong, for users: one line.
    pub fn user_message(&self) -> &str {
        &self.0.record.user_message
    }

    /// How long to wait before trying again. `None` if trying again does not help.
    pub fn retry_after(&self) -> Option<Duration> {
        self.0.record.transitory.then(|| {
            let pause = self.0.record.retry_delay.unwrap_or_default();
            Duration::try_from(pause).unwrap_or_default()
        })
    }

    /// A hash that is the same for the same failure, in any build and on any machine.
    pub fn group_hash(&self) -> &str {
        &self.0.record.group_hash
    }

    /// A hash that is the same for the same failure at the same place of the same build. Empty if the stack
    /// is not known.
    pub fn exact_hash(&self) -> &str {
        &self.0.record.exact_hash
    }

    /// Whether the error is a bug: a failure that has no [`Kind`], or whose kind says so.
    pub fn is_malformed(&self) -> bool {
        self.0.record.malformed
    }

    /// Sets the ward where the error occurred, unless one is set already.
    #[must_use]
    pub fn at(mut self, node: &str, ward: &str, incarnation: u64) -> Self {
        if self.0.record.node.is_empty() {
            node.clone_into(&mut self.0.record.node);
            ward.clone_into(&mut self.0.record.ward);
            self.0.record.incarnation = incarnation;
            if let Some(hop) = self.0.record.hops.last_mut().filter(|hop| hop.node.is_empty()) {
                node.clone_into(&mut hop.node);
                ward.clone_into(&mut hop.ward);
                hop.incarnation = incarnation;
            }
        }
        self
    }

    /// Replaces what callers and users are told. It must be one line without internals.
    #[must_use]
    pub fn with_user_message(mut self, line: impl Into<String>) -> Self {
        self.0.record.user_message = with_id(&one_line(&line.into(), self.code()), self.id());
        self.0.status_message = None;
        self.0.foreign_details.retain(|any| !details::is(any, "LocalizedMessage"));
        self
    }

    /// Whether both errors tell a caller the same: code, domain, reason, message and details.
    #[must_use]
    pub fn says_the_same(&self, other: &Self) -> bool {
        let said = |error: &Self| {
            let Inner { record, status_message, foreign_details, .. } = &*error.0;
            let line = status_message.clone().unwrap_or_else(|| record.user_message.clone());
            let line = line.replace(&record.id, "");
            (record.code, record.domain.clone(), record.kind.clone(), line, foreign_details.clone())
        };
        said(self) == said(other)
    }

    /// Gives callers the message and the details of another error. Use it for an error that wraps `other` and
    /// records more about the failure.
    #[must_use]
    pub fn speaking_for(mut self, other: &Self) -> Self {
        let Inner { record, status_message, foreign_details, .. } = &*other.0;
        let line = status_message.as_ref().unwrap_or(&record.user_message);
        self.0.status_message = Some(replace_id(line, &record.id, self.id()));
        self.0.foreign_details.clone_from(foreign_details);
        if !foreign_details.iter().any(|any| details::is(any, "ErrorInfo")) {
            self.0.foreign_details.push(details::error_info(record));
        }
        self
    }

    /// Adds the IDs of related errors, such as those of a call's other attempts. If the line for users was taken from one
    /// of them, it gets the ID of this error.
    #[must_use]
    pub fn related(mut self, ids: impl IntoIterator<Item = String>) -> Self {
        let record = &mut self.0.record;
        for id in ids {
            record.user_message = replace_id(&record.user_message, &id, &record.id);
            record.related_ids.push(id);
        }
        self
    }

    /// Takes the ID of a record that is stored elsewhere, so that callers get an ID that can be looked up.
    #[doc(hidden)]
    #[must_use]
    pub fn with_borrowed_id(mut self, id: &str) -> Self {
        let Inner { record, status_message, has_borrowed_id, .. } = &mut *self.0;
        for line in status_message.iter_mut().chain([&mut record.user_message]) {
            *line = replace_id(line, &record.id, id);
        }
        id.clone_into(&mut record.id);
        *has_borrowed_id = true;
        self
    }

    /// For the failure of an external program. Its last lines of output are recorded, and the program's name
    /// replaces the site and the stack, which would only show who noticed the exit. Failures of one program
    /// with the same reason therefore share a group hash.
    #[must_use]
    pub fn of_program(mut self, program: &str, printed: Vec<String>) -> Self {
        self.0.record.output = printed;
        if let Some(hop) = self.0.record.hops.last_mut() {
            hop.sites = vec![v1::Site { file: program.to_owned(), line: 0 }];
            hop.frames.clear();
            hop.build_id.clear();
        }
        self.rehash();
        self
    }

    /// Adds the call to a dependency that has led to this error.
    #[doc(hidden)]
    #[must_use]
    pub fn after_call(mut self, call: Option<v1::FailedCall>) -> Self {
        self.0.record.failed_call = call.map(Box::new);
        self
    }

    /// Adds which attempt of its request has failed, and at which copy of a program.
    #[doc(hidden)]
    #[must_use]
    pub fn of_attempt(mut self, attempt: u32, copy: Option<u64>) -> Self {
        self.0.record.attempt = attempt;
        self.0.record.copy = copy.unwrap_or_default();
        self
    }

    /// Adds what a ward was doing when it stalled. The first stack among them becomes the stack of this error.
    #[must_use]
    pub fn doing(mut self, activities: Vec<v1::Activity>) -> Self {
        let first = activities.iter().find(|activity| !activity.frames.is_empty());
        if let Some((hop, first)) = self.0.record.hops.last_mut().zip(first) {
            hop.frames = first.frames.iter().copied().take(MAX_FRAMES).collect();
            build_id().clone_into(&mut hop.build_id);
        }
        self.0.record.activities = activities;
        self.rehash();
        self
    }

    /// Records that the error passed this place on its way out.
    #[track_caller]
    #[must_use]
    pub fn ctx(mut self) -> Self {
        let site = Location::caller();
        if let Some(hop) = self.0.record.hops.last_mut() {
            hop.sites.push(site_of(site));
        }
        self
    }

    /// The record as it goes over the wire.
    pub fn as_proto(&self) -> &v1::Error {
        &self.0.record
    }

    /// The record as it goes over the wire.
    pub fn into_proto(self) -> v1::Error {
        self.0.record
    }
}

pub(crate) fn site_of(place: &Location<'_>) -> v1::Site {
    v1::Site { file: logical_site(place.file()), line: place.line() }
}

/// Makes a line for users: without line breaks and control characters, and never empty.
pub(crate) fn one_line(text: &str, code: Code) -> String {
    let line = crate::text::clean(text);
    let line = line.trim();
    let says_nothing = line.chars().all(|c| c.is_whitespace() || c == char::REPLACEMENT_CHARACTER);
    if says_nothing { default_user_message(code).to_owned() } else { line.to_owned() }
}

/// Puts the ID into a line that asks for it, unless it has one. No full stop follows it, so that it is easy to copy.
pub(crate) fn with_id(line: &str, id: &str) -> String {
    match line.split_once(ASKS_FOR_ID) {
        Some((before, "" | ".")) => format!("{before}{ASKS_FOR_ID}: {id}"),
        Some((before, after)) if after.starts_with(['.', ',', ' ']) => {
            format!("{before}{ASKS_FOR_ID}: {id}{after}")
        }
        _ => line.to_owned(),
    }
}

fn replace_id(line: &str, old: &str, new: &str) -> String {
    line.replace(&format!("{ASKS_FOR_ID}: {old}"), &format!("{ASKS_FOR_ID}: {new}"))
}

/// What users are told about a failure of which only the code is known.
pub(crate) fn default_user_message(code: Code) -> &'static str {
    match code {
        Code::InvalidArgument | Code::OutOfRange => "The request is not valid. Please check what you sent.",
        Code::NotFound => "That does not exist.",
        Code::AlreadyExists => "That exists already.",
        Code::PermissionDenied | Code::Unauthenticated => "You are not allowed to do that.",
        Code::FailedPrecondition => "That is not possible in the present state.",
        Code::DeadlineExceeded => "It took too long.",
        Code::Unavailable => "The service is not available at the moment.",
        Code::Cancelled => "The request was cancelled.",
        Code::Unimplemented => "That is not offered here.",
        Code::ResourceExhausted | Code::Aborted => "The service is busy. Please try again in a moment.",
        _ => UNEXPECTED_LINE,
    }
}

/// The hops of the request being served, with `site` in the last one.
fn hops_to(current: Option<&RequestContext>, site: v1::Site) -> Vec<v1::Hop> {
    let mut hops = current.map_or_default(RequestContext::hops);
    if hops.is_empty() {
        let method = current.map_or_default(|context| context.method.to_string());
        hops.push(v1::Hop { machine: machine_name().to_owned(), method, ..Default::default() });
    }
    if let Some(last) = hops.last_mut() {
        last.sites = vec![site];
    }
    hops
}

impl<K: Kind> From<K> for Error {
    #[track_caller]
    fn from(kind: K) -> Self {
        Self::from_kind(&kind, Location::caller())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.record.what)?;
        for cause in &self.0.record.causes {
            write!(f, ": {}", cause.what)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} ({}/{}, error {})", self.0.record.domain, self.0.record.kind, self.0.record.id)
    }
}

impl StdError for Error {}
