//! Lets only the user who runs `wardkeep web` use it.
//!
//! A link with a secret works once, and sets a cookie. Browsers send cookies to all ports of a host, so the site and its
//! cookie have a random path. Other servers on this machine do not know it, and never get the cookie.

use std::{
    net::SocketAddr,
    sync::{Mutex, PoisonError},
};

use http::{Request, Response, StatusCode, header};
use serde_json::json;
use subtle::ConstantTimeEq as _;
use tonic::body::Body;

use crate::{
    http1::{Origin, plain},
    operator::{exit::Failure, out::Out},
};

pub(super) fn secret() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

pub(super) fn is_same(secret: &str, given: &str) -> bool {
    secret.as_bytes().ct_eq(given.as_bytes()).into()
}

pub(super) fn redirect(to: &str) -> Response<Body> {
    let mut response = plain(StatusCode::SEE_OTHER, "");
    response.headers_mut().extend(to.parse().ok().map(|to| (header::LOCATION, to)));
    response
}

pub(super) struct Login {
    address: SocketAddr,
    out: Out,
    /// The link is in the command line of a browser, where other users can read it.
    own_user_only: bool,
    /// The path of the link that has not been used yet.
    link: Mutex<String>,
    root: String,
    cookie: String,
}

impl Login {
    pub(super) fn new(address: SocketAddr, out: Out, own_user_only: bool) -> Self {
        let (root, cookie) = (format!("/{}/", secret()), format!("wardkeep={}", secret()));
        Self { address, out, own_user_only, link: Mutex::new(secret()), root, cookie }
    }

    pub(super) fn print_link(&self) -> Result<String, Failure> {
        let link = format!(
            "http://{}/login/{}",
            self.address,
            self.link.lock().unwrap_or_else(PoisonError::into_inner)
        );
        self.out.result(
            &json!({ "schema": "wardkeep.web/v1", "link": link }),
            [&link],
            &format!("{link}\n"),
        )?;
        Ok(link)
    }

    /// Returns the path within the site, or else the answer.
    pub(super) fn admit(&self, request: &Request<Body>) -> Result<String, Box<Response<Body>>> {
        let path = request.uri().path();
        let cookies = request.headers().get_all(header::COOKIE).into_iter().filter_map(|it| it.to_str().ok());
        let has_cookie = cookies.flat_map(|line| line.split(';')).any(|it| is_same(&self.cookie, it.trim()));
        if has_cookie && let Some(path) = path.strip_prefix(&self.root) {
            return Ok(path.to_owned());
        }
        let may_log_in =
            !self.own_user_only || request.extensions().get::<Origin>().is_some_and(|it| it.peer.is_own());
        if !may_log_in || !path.strip_prefix("/login/").is_some_and(|given| self.use_link(given)) {
            let line = "Each link works once. Open the last one that `wardkeep web` has printed.\n";
            return Err(plain(StatusCode::FORBIDDEN, line).into());
        }
        self.out.progress("The link has been used. Here is one for another browser:");
        // The page works even if nobody reads our output any more.
        let _ = self.print_link();
        let (mut response, cookie) =
            (redirect(&self.root), format!("{}; Path={}; HttpOnly; SameSite=Lax", self.cookie, self.root));
        response.headers_mut().extend(cookie.parse().ok().map(|cookie| (header::SET_COOKIE, cookie)));
        Err(response.into())
    }

    fn use_link(&self, given: &str) -> bool {
        let mut link = self.link.lock().unwrap_or_else(PoisonError::into_inner);
        is_same(&link, given).then(|| *link = secret()).is_some()
    }
}
