//! The protocols that services speak. Each answers five questions about a call:
//!
//! | | gRPC | HTTP |
//! |---|---|---|
//! | What is its name? | [`grpc`] | [`http::routes`] |
//! | Is it safe? | [`descriptors`](crate::descriptors), [`patterns`](crate::patterns) | [`http::is_safe`] |
//! | How did it end? | [`read_headers`](crate::error::read_headers) | [`http::write_failure`] |
//! | Are two replies equal? | [`fields`](crate::fields) | `http::compare` |
//! | How do we say no? | [`write_headers`](crate::error::write_headers) | [`http::status_of`] |
//!
//! Between a proxy and the program, an HTTP [`message`](http::message) is part of a call. So balancing, hedging, results and
//! overload protection exist once. The functions here take the path of either.

pub mod grpc;
pub mod http;

use std::borrow::Cow;

/// The service that a call is for. Empty if the path has none.
#[inline]
pub fn service_of(path: &str) -> &str {
    if http::is_http(path) { http::service_of(path) } else { grpc::service_of(path) }
}

/// The name of a call among those of its service: `Method`, or `GET /users/{id}`.
pub fn short_name(path: &str) -> Cow<'_, str> {
    if http::is_http(path) { http::route_of(path).into() } else { grpc::method_of(path).into() }
}

/// The name of a call in metrics and JSON: `/package.Service/Method`, or `GET /users/{id}`.
pub fn name(path: &str) -> Cow<'_, str> {
    if http::is_http(path) { http::route_of(path).into() } else { path.into() }
}

/// Like [`name`], where nothing else says which service it is: `web GET /users/{id}`.
pub fn full_name(path: &str) -> Cow<'_, str> {
    match http::ward_of(service_of(path)) {
        Some(ward) => format!("{ward} {}", http::route_of(path)).into(),
        None => path.into(),
    }
}

/// One call, as the subject of a sentence: like [`name`], but `a request to web` if its route has no name.
pub fn in_words(path: &str) -> Cow<'_, str> {
    match (http::ward_of(service_of(path)), name(path)) {
        (Some(ward), name) if name == http::OTHER_ROUTES => format!("a request to {ward}").into(),
        (_, name) => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_of_both_protocols_have_names() {
        let names = |path| [service_of(path).into(), short_name(path), name(path), full_name(path)];
        assert_eq!(names("/shop.Cart/Get"), ["shop.Cart", "Get", "/shop.Cart/Get", "/shop.Cart/Get"]);
        assert_eq!(
            names("/http+web/GET/users/{id}"),
            ["http+web", "GET /users/{id}", "GET /users/{id}", "web GET /users/{id}"]
        );
        assert_eq!(short_name("/http+web/"), "other routes");
        assert_eq!(["/http+web/", "/http+web/GET/"].map(in_words), ["a request to web", "GET /"]);
        assert_eq!(service_of("/http.Server/Get"), "http.Server");
    }
}
