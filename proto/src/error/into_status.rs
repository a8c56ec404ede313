//! Makes `?` work in tonic handlers.

/// Lets you use `?` with these [`Kind`](crate::Kind)s in tonic handlers, which return `Result<_,
/// tonic::Status>`.
///
/// ```
/// use tonic::{Request, Response, Status};
/// use wardkeep_proto::{Kind, error::Code};
///
/// #[derive(Debug, thiserror::Error)]
/// #[error("no book has the number {0}")]
/// struct NoSuchBook(u32);
///
/// impl Kind for NoSuchBook {
///     fn domain(&self) -> &'static str { "library.example.com" }
///     fn reason(&self) -> &'static str { "NO_SUCH_BOOK" }
///     fn code(&self) -> Code { Code::NotFound }
///     fn user_message(&self) -> String { "We do not have that book.".into() }
/// }
///
/// wardkeep_proto::into_status!(NoSuchBook);
///
/// fn title(number: u32) -> Result<&'static str, NoSuchBook> {
///     if number == 1 { Ok("Emma") } else { Err(NoSuchBook(number)) }
/// }
///
/// // A handler, as tonic's traits have it.
/// async fn get(request: Request<u32>) -> Result<Response<String>, Status> {
///     let title = title(request.into_inner())?;
///     Ok(Response::new(title.to_owned()))
/// }
/// # let status = tokio::runtime::Runtime::new().unwrap().block_on(get(Request::new(7))).unwrap_err();
/// # let error = wardkeep_proto::Error::from_status(&status);
/// # assert_eq!((error.code(), error.reason()), (Code::NotFound, "NO_SUCH_BOOK"));
/// ```
///
/// The type must be defined in your own crate. Functions that return `Result<_, wardkeep_proto::Error>` do
/// not need this macro: there, `?` accepts any kind. In a handler, `?` also accepts a
/// `wardkeep_proto::Error`.
#[macro_export]
macro_rules! into_status {
    ($($kind:ty),+ $(,)?) => {$(
        impl ::core::convert::From<$kind> for $crate::error::Status {
            // Records the place of the `?`.
            #[track_caller]
            fn from(kind: $kind) -> Self {
                $crate::Error::from(kind).into()
            }
        }
    )+};
}
