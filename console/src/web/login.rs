//! Lets only the user who runs `wardkeep web` use it.
//!
//! A link with a secret works once, and sets a cookie. For the web UI of `up --docker`, the secret is the name of a file that
//! only the user of that can make.
//!
//! Browsers send cookies to all ports of a host, so the site and its
//! cookie have a random path. Other servers on this machine do not know it, and never get the cookie.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use http::{Request, Response, StatusCode, header};
use serde_json::json;
use subtle::ConstantTimeEq as _;
use tonic::body::Body;
use wardkeep_proto::sync::Mutex;
use wardkeep_server::web_port::{Origin, plain};

use crate::operator::{exit::Failure, out::Out};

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

/// How long a link in a folder works.
const LINK_WORKS_FOR: Duration = Duration::from_mins(10);

/// Where the secrets of links are.
enum Links {
    /// That of the link that has not been used yet. The next one is printed when it is.
    Printed {
        address: SocketAddr,
        out: Out,
        secret: Mutex<String>,
    },
    Folder(PathBuf),
}

pub(super) struct Login {
    links: Links,
    /// The link is in the command line of a browser, where other users can read it.
    own_user_only: bool,
    root: String,
    cookie: String,
}

fn print(out: &Out, address: &str, secret: &str) -> Result<String, Failure> {
    let link = format!("http://{address}/login/{secret}");
    out.result(&json!({ "schema": "wardkeep.web/v1", "link": link }), [&link], &format!("{link}\n"))?;
    Ok(link)
}

/// Makes and prints a link to the web UI that looks for its links in this folder.
pub(super) fn print_link_in(folder: &Path, address: &str, out: &Out) -> Result<(), Failure> {
    let secret = secret();
    let written = std::fs::write(folder.join(&secret), "");
    written.map_err(|error| Failure::failed(format!("cannot write to {}: {error}", folder.display())))?;
    print(out, address, &secret).map(drop)
}

impl Login {
    pub(super) fn new(address: SocketAddr, out: Out, own_user_only: bool) -> Self {
        Self { own_user_only, ..Self::with(Links::Printed { address, out, secret: Mutex::new(secret()) }) }
    }

    pub(super) fn in_folder(folder: PathBuf) -> Self {
        Self::with(Links::Folder(folder))
    }

    fn with(links: Links) -> Self {
        Self {
            links,
            own_user_only: false,
            root: format!("/{}/", secret()),
            cookie: format!("wardkeep={}", secret()),
        }
    }

    /// `None` if links are made elsewhere.
    pub(super) fn print_link(&self) -> Result<Option<String>, Failure> {
        let Links::Printed { address, out, secret } = &self.links else { return Ok(None) };
        print(out, &address.to_string(), &secret.lock()).map(Some)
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
        if let Links::Printed { out, .. } = &self.links {
            out.progress("The link has been used. Here is one for another browser:");
        }
        // The page works even if nobody reads our output any more.
        let _ = self.print_link();
        let (mut response, cookie) =
            (redirect(&self.root), format!("{}; Path={}; HttpOnly; SameSite=Lax", self.cookie, self.root));
        response.headers_mut().extend(cookie.parse().ok().map(|cookie| (header::SET_COOKIE, cookie)));
        Err(response.into())
    }

    fn use_link(&self, given: &str) -> bool {
        match &self.links {
            Links::Printed { secret: link, .. } => {
                let mut link = link.lock();
                is_same(&link, given).then(|| *link = secret()).is_some()
            }
            Links::Folder(_) if given.len() != 32 || !given.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                false
            }
            Links::Folder(folder) => {
                let file = folder.join(given);
                let age =
                    file.metadata().and_then(|it| it.modified()).map(|at| at.elapsed().unwrap_or_default());
                std::fs::remove_file(file).is_ok() && age.is_ok_and(|age| age < LINK_WORKS_FOR)
            }
        }
    }
}
