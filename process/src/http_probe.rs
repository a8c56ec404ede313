//! One check of an HTTP probe. A status from 200 to 399 is a success.

use std::time::Duration;

use bytes::Bytes;
use http::{Uri, header, response::Parts};
use http_body_util::{BodyExt as _, Limited};
use tokio::{net::TcpStream, time::timeout};
use tower::BoxError;
use wardkeep_proto::endpoint::port;
use wardkeep_transport::upstream::send_single;

/// Bytes of an answer that are read. Many servers log an error if their answer is not read.
const MAX_BODY_BYTES: usize = 64 << 10;

/// Most requests in one check, as in the kubelet.
const MAX_REQUESTS: usize = 10;

/// What a redirect means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Redirects {
    Succeed,
    /// The kubelet's rule: one to any port of the same host is followed, and one to another host is a success.
    Follow,
}

pub(crate) fn host_and_port(uri: &Uri) -> String {
    format!("{}:{}", uri.host().unwrap_or_default(), port(uri))
}

/// No error has a query in it, because that may be a secret.
pub(crate) async fn check(uri: &Uri, redirects: Redirects) -> Result<(), BoxError> {
    let mut asked = uri.clone();
    for _ in 0..MAX_REQUESTS {
        let head = get(&asked).await?;
        match (head.status.as_u16(), head.headers.get(header::LOCATION)) {
            (301..=303 | 307 | 308, Some(location)) if redirects == Redirects::Follow => {
                let location = String::from_utf8_lossy(location.as_bytes());
                let Some(next) = follow(&asked, &location)? else { return Ok(()) };
                asked = next;
            }
            (200..400, _) => return Ok(()),
            _ if asked == *uri => return Err(head.status.to_string().into()),
            _ => return Err(format!("{} after a redirect to {:.100}", head.status, asked.path()).into()),
        }
    }
    Err(format!("{MAX_REQUESTS} redirects in a row").into())
}

/// Where a redirect leads. `None` if that is another host.
fn follow(base: &Uri, location: &str) -> Result<Option<Uri>, &'static str> {
    let next: Uri = resolve(base, location).parse().map_err(|_| "a redirect to something that is no URL")?;
    if !next.host().unwrap_or_default().eq_ignore_ascii_case(base.host().unwrap_or_default()) {
        return Ok(None);
    }
    if next.scheme_str() != Some("http") {
        return Err("a redirect away from plain HTTP; probe another path, or remove `follow_redirects`");
    }
    Ok(Some(next))
}

/// Makes a whole URL of a reference (RFC 3986, 5.2). The crate `url` would add its Unicode tables to each node.
fn resolve(base: &Uri, reference: &str) -> String {
    let reference = reference.split('#').next().unwrap_or_default().replace(' ', "%20");
    let (path, query) = reference.split_at(reference.find('?').unwrap_or(reference.len()));
    if path.split('/').next().is_some_and(|first| first.contains(':')) {
        return reference;
    }
    if path.starts_with("//") {
        return format!("http:{reference}");
    }
    let origin = host_and_port(base);
    let folder = base.path().rsplit_once('/').map_or("", |(folder, _)| folder);
    match path {
        "" if query.is_empty() => base.to_string(),
        "" => format!("http://{origin}{}{query}", base.path()),
        path if path.starts_with('/') => format!("http://{origin}{}{query}", without_dots(path)),
        path => format!("http://{origin}{}{query}", without_dots(&format!("{folder}/{path}"))),
    }
}

/// Removes `.` and `..` from a path that begins with `/`.
fn without_dots(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            name => segments.push(name),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

async fn get(uri: &Uri) -> Result<Parts, BoxError> {
    let stream = TcpStream::connect(host_and_port(uri)).await?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let request = http::Request::get(format!("{}{query}", uri.path()))
        .header(header::HOST, host_and_port(uri))
        .header(header::USER_AGENT, "wardkeep-probe")
        .header(header::CONNECTION, "close")
        .body(Bytes::new())?;

    let (head, body) = send_single(Box::new(stream), request).await?.into_parts();
    // The body may never end.
    let _ = timeout(Duration::from_millis(100), Limited::new(body, MAX_BODY_BYTES).collect()).await;
    Ok(head)
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };

    use super::*;

    #[test]
    fn a_redirect_is_followed_only_on_the_same_host() {
        let base = "http://app:80/a/b?q".parse().unwrap();
        let leads = |location| follow(&base, location).map(|next| next.map(|uri| uri.to_string()));
        for (location, url) in [
            ("/x?to=http://other/#top", "http://app:80/x?to=http://other/"),
            ("c d", "http://app:80/a/c%20d"),
            ("./b/", "http://app:80/a/b/"),
            ("../../x/..", "http://app:80/"),
            ("?r", "http://app:80/a/b?r"),
            ("", "http://app:80/a/b?q"),
            ("//app:81/x", "http://app:81/x"),
            ("http://APP/x", "http://APP/x"),
        ] {
            assert_eq!(leads(location), Ok(Some(url.into())));
        }
        for elsewhere in ["http://other/", "https://other/", "//other", "http://app@other/"] {
            assert_eq!(leads(elsewhere), Ok(None), "{elsewhere}");
        }
        assert!(leads("https://app/").unwrap_err().contains("remove `follow_redirects`"));
    }

    /// Answers `/STATUS/REST` with that status, and with `/REST` as the location.
    async fn serve(listener: TcpListener) -> String {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let (status, rest) = head.split(' ').nth(1).unwrap()[1..].split_at(3);
            let answer = format!("HTTP/1.1 {status} X\r\nlocation: {rest}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_end_of_the_redirects_decides_if_they_are_followed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let says = async |path: &str, redirects| {
            let uri = format!("http://{address}{path}").parse().unwrap();
            check(&uri, redirects).await.err().map(|why| why.to_string()).unwrap_or_default()
        };
        let checks = async {
            assert_eq!(says("/302/503", Redirects::Succeed).await, "");
            for (path, why) in [
                ("/301/302/303/307/308/200", ""),
                ("/304/503", ""),
                ("/503", "503 Service Unavailable"),
                ("/302/503?key=secret", "503 Service Unavailable after a redirect to /503"),
                (&("/302".repeat(9) + "/200"), ""),
                (&("/302".repeat(10) + "/200"), "10 redirects in a row"),
            ] {
                assert_eq!(says(path, Redirects::Follow).await, why, "{path}");
            }
        };
        tokio::select! {
            () = checks => {}
            _ = serve(listener) => {}
        }
    }
}
