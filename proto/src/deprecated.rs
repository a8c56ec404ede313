//! Names of release `62448541`. They keep its programs compiling, and the docs do not show them.

use crate::Error;

impl Error {
    #[doc(hidden)]
    #[deprecated(note = "use `reason`")]
    pub fn kind(&self) -> &str {
        self.reason()
    }
}

/// Constants that were in [`crate::context`].
pub(crate) mod context {
    macro_rules! moved_to_headers {
        ($($name:ident),+) => {$(
            #[doc(hidden)]
            #[deprecated(note = "use the constant in `wardkeep_proto::headers`")]
            pub const $name: http::HeaderName = crate::headers::$name;
        )+};
    }

    moved_to_headers!(REQUEST_ID, CALL_ID, ATTEMPT, HOPS, GRPC_TIMEOUT, TRACEPARENT);
    moved_to_headers!(TIED, BEGAN, LOAD, FATE, TWIN, RETRY_PUSHBACK, REFUSED);

    #[doc(hidden)]
    #[deprecated(note = "use `wardkeep_proto::early_headers`")]
    pub const HEAD_FLAG: u8 = crate::early_headers::FLAG;

    #[doc(hidden)]
    #[deprecated(note = "use `wardkeep_proto::early_headers::LIMIT`")]
    pub const MOST_HEAD_BYTES: usize = crate::early_headers::LIMIT;
}
