//! Sets of status codes: which ones end a call, and which ones another member may answer better.

use wardkeep_proto::error::Code;

/// A set of gRPC codes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Codes(u32);

impl Codes {
    pub const fn of(codes: &[Code]) -> Self {
        let mut bits = 0;
        let mut i = 0;
        while i < codes.len() {
            bits |= 1 << codes[i] as u32;
            i += 1;
        }
        Self(bits)
    }

    pub(crate) const fn contains(self, code: Code) -> bool {
        self.0 & (1 << code as u32) != 0
    }

    /// All failures that are not in this set.
    pub(crate) const fn all_but(self) -> Self {
        Self(!self.0 & 0x1_fffe)
    }
}

/// The default fatal codes. They depend only on the request and its caller, so every replica would say the
/// same. `NOT_FOUND` and similar codes are missing because they depend on a replica's state, and replicas may
/// lag.
pub const FATAL: Codes = Codes::of(&[Code::InvalidArgument, Code::Unauthenticated, Code::PermissionDenied]);

/// Deliberate answers about state. If all members that were asked give the same one, the caller gets it as
/// one of them gave it.
pub(crate) const UNANIMOUS: Codes =
    Codes::of(&[Code::NotFound, Code::AlreadyExists, Code::FailedPrecondition, Code::OutOfRange]);

/// Whether this code is the answer of a healthy member. Such answers count as normal ones for its latency and
/// its health.
pub fn is_answer(code: Code) -> bool {
    FATAL.contains(code) || UNANIMOUS.contains(code) || matches!(code, Code::Ok | Code::Aborted)
}

/// Ranks the codes of failures by how much they tell the caller. Higher is better. An answer about the
/// request comes before a fault in the member, then "too busy", then "could not be reached".
pub fn specificity(code: Code) -> u8 {
    match code {
        _ if FATAL.contains(code) || UNANIMOUS.contains(code) => 7,
        Code::DataLoss => 6,
        Code::Internal => 5,
        Code::Unknown | Code::Unimplemented => 4,
        Code::Aborted | Code::ResourceExhausted => 3,
        Code::DeadlineExceeded => 2,
        Code::Unavailable => 1,
        _ => 0,
    }
}
