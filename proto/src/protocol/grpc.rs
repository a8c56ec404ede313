//! The names of gRPC calls. Their path is `/package.Service/Method`.

use http::{Request, Version, header::CONTENT_TYPE};

use crate::headers::find_header;

/// The full name of the service. Empty if the path has none.
#[inline]
pub fn service_of(path: &str) -> &str {
    let path = path.strip_prefix('/').unwrap_or_default();
    path.rsplit_once('/').map_or_default(|(service, _)| service)
}

/// The name of the method, without its service.
pub fn method_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, method)| method)
}

/// Whether a request is a gRPC call, at a port that also takes plain HTTP. gRPC-Web is plain HTTP.
pub fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = find_header(request.headers(), &CONTENT_TYPE);
    let rest = content_type.and_then(|text| text.as_bytes().strip_prefix(b"application/grpc"));
    request.version() == Version::HTTP_2 && matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Whether a call asks for health or reflection, and so belongs to no ward.
pub fn is_about_server(path: &str) -> bool {
    path.starts_with("/grpc.health.") || path.starts_with("/grpc.reflection.")
}
