//! The status codes of gRPC.

/// What kind of error a call ended with, as gRPC defines it
/// ([status codes](https://grpc.io/docs/guides/status-codes/)). Converts from and to [`tonic::Code`], and can be
/// compared with it.
///
/// ```
/// use wardkeep_proto::error::Code;
/// assert_eq!(Code::NotFound, tonic::Code::NotFound);
/// assert_eq!(tonic::Status::new(Code::NotFound.into(), "no such book").code(), tonic::Code::NotFound);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "gRPC's guide explains them")]
pub enum Code {
    Ok,
    Cancelled,
    Unknown,
    InvalidArgument,
    DeadlineExceeded,
    NotFound,
    AlreadyExists,
    PermissionDenied,
    ResourceExhausted,
    FailedPrecondition,
    Aborted,
    OutOfRange,
    Unimplemented,
    Internal,
    Unavailable,
    DataLoss,
    Unauthenticated,
}

impl Code {
    /// All codes, in the order of their numbers.
    pub const ALL: [Self; 17] = [
        Self::Ok,
        Self::Cancelled,
        Self::Unknown,
        Self::InvalidArgument,
        Self::DeadlineExceeded,
        Self::NotFound,
        Self::AlreadyExists,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::FailedPrecondition,
        Self::Aborted,
        Self::OutOfRange,
        Self::Unimplemented,
        Self::Internal,
        Self::Unavailable,
        Self::DataLoss,
        Self::Unauthenticated,
    ];

    /// The code with this number. Numbers that gRPC does not define become [`Code::Unknown`].
    pub fn from_i32(number: i32) -> Self {
        usize::try_from(number).ok().and_then(|at| Self::ALL.get(at).copied()).unwrap_or(Self::Unknown)
    }

    /// The code of a reply that has this HTTP status and no gRPC status
    /// ([mapping](https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md)).
    pub fn of_http(status: http::StatusCode) -> Self {
        match status.as_u16() {
            400 => Self::Internal,
            401 => Self::Unauthenticated,
            403 => Self::PermissionDenied,
            404 => Self::Unimplemented,
            429 | 502..=504 => Self::Unavailable,
            _ => Self::Unknown,
        }
    }

    /// The name that gRPC's specification gives this code, such as `NOT_FOUND`.
    pub fn name(self) -> String {
        let camel = format!("{self:?}");
        let mut out = String::with_capacity(camel.len() + 4);
        for (i, c) in camel.char_indices() {
            if c.is_ascii_uppercase() && i > 0 {
                out.push('_');
            }
            out.push(c.to_ascii_uppercase());
        }
        out
    }
}

impl From<tonic::Code> for Code {
    fn from(code: tonic::Code) -> Self {
        Self::from_i32(code as i32)
    }
}

impl From<Code> for tonic::Code {
    fn from(code: Code) -> Self {
        Self::from_i32(code as i32)
    }
}

impl PartialEq<tonic::Code> for Code {
    fn eq(&self, other: &tonic::Code) -> bool {
        *self as i32 == *other as i32
    }
}

impl PartialEq<Code> for tonic::Code {
    fn eq(&self, other: &Code) -> bool {
        other == self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_the_name_and_number_that_tonic_gives_it() {
        for (number, code) in (0..).zip(Code::ALL) {
            let other = tonic::Code::from_i32(number);
            assert_eq!((code as i32, format!("{code:?}")), (number, format!("{other:?}")));
            assert_eq!(Code::from(other), code);
            assert_eq!(tonic::Code::from(code), other);
        }
        assert_eq!((Code::from_i32(17), Code::from_i32(-1)), (Code::Unknown, Code::Unknown));
    }
}
